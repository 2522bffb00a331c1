// Inspects a surviving node's data directory for unsafe recovery (recovery.ts). Roles and log positions are those of
// the meta group.
import { connect } from 'node:net';
import { sharedLookup, waitForLookup } from '../base/dns.js';
import type { NodeInfo } from '../client/admin/cluster.js';
import { type Member, ROLE } from '../proto/group-conf.js';
import type { GroupRecovery, Storage } from '../storage/index.js';
import { parseHostPort } from '../transport/address.js';
import type { SurvivingLog } from './surviving-log.js';
import type { SurvivingData, SurvivingShard } from './surviving-shards.js';

/**
 * Describes a surviving node's data directory. {@link Store.recover} passes it to the `confirm` callback.
 *
 * If several nodes survive, recover the one with the highest `lastTerm`, and among those the one with the highest
 * `lastIndex`. If the store has several shards, compare these two values for each element of `shards` instead.
 */
export interface Survivor {
  /** The surviving node's id. */
  readonly id: number;
  /** The old cluster's id, as 32 hexadecimal digits, or `null` if this node never learned it. */
  readonly clusterId: string | null;
  /** The node's role in its latest configuration. `'removed'` means that the cluster has continued without it. */
  readonly role: NodeInfo['role'] | 'removed';
  /** The term of the last entry in the meta group's log. */
  readonly lastTerm: number;
  /** The index of the last entry in the meta group's log. */
  readonly lastIndex: number;
  /** The highest index that this node knows to be committed. Later entries may or may not have been committed. */
  readonly committedIndex: number;
  /** The time of the last write to the node's log, or null if it is unknown. */
  readonly lastWritten: Date | null;
  /** The shards that have a replica on this node, in key order. */
  readonly shards: readonly SurvivingShard[];
  /** The cluster's other members, according to this node's latest configuration. */
  readonly peers: readonly SurvivorPeer[];
  /** Human-readable reasons not to recover this directory. If there are any, recovery requires the `force` option. */
  readonly problems: readonly string[];
}

/** Another member of the surviving node's cluster. */
export interface SurvivorPeer {
  /** The member's node id. */
  readonly id: number;
  /** The member's role: `'voter'`, `'learner'` or `'leaving'` (being removed). */
  readonly role: NodeInfo['role'];
  /** The member's address for node-to-node traffic, as `host:port`, or undefined if it is unknown. */
  readonly address: string | undefined;
  /** True if `address` accepted a TCP connection within one second, which suggests that the node is still running. */
  readonly isReachable: boolean;
}

const PROBE_TIMEOUT_MS = 1_000;

/**
 * Describes the directory, and probes whether its peers are still running.
 *
 * @param metaGroupState - The meta group's Raft state, as it was loaded when the directory was opened.
 */
export async function inspectSurvivor(
  storage: Storage,
  metaGroupState: GroupRecovery,
  { lastTerm, lastIndex, conf }: SurvivingLog,
  { shards, problems: shardProblems }: SurvivingData,
  lastWritten: Date | null,
): Promise<Survivor> {
  const { identity, stateMachine } = storage;
  const id = identity.nodeId;
  const ownMember = conf.members.get(id);
  // If the configuration lists a different directory id, another directory has taken over this node id. Null means that
  // no id was recorded.
  const isRemoved =
    ownMember === undefined || (ownMember.directoryId !== null && ownMember.directoryId !== identity.directoryId);
  const role = isRemoved ? 'removed' : roleOf(ownMember);
  const peers = await Promise.all(
    [...conf.members]
      .filter(([peerId]) => peerId !== id)
      .map(async ([peerId, member]): Promise<SurvivorPeer> => {
        const { address } = member;
        return { id: peerId, role: roleOf(member), address, isReachable: await isReachable(address) };
      }),
  );
  const problems: string[] = [];
  if (isRemoved) problems.push('this node was removed from the cluster, so its data may be outdated');
  for (const corruption of new Set(storage.recoveredGroups().map(({ damaged }) => damaged?.description))) {
    // A corruption's description names only the damaged entries, but the repair also drops the intact ones after them.
    if (corruption !== undefined)
      problems.push(`its log may lack acknowledged writes, and all after its last index are lost: ${corruption}`);
  }
  const { usersFile } = storage;
  const lastRevision = Math.max(metaGroupState.nextRevision - 1, metaGroupState.appliedRevision);
  // An empty table means that the users file was damaged, so the revision of the latest change is unknown.
  if ((usersFile.savedUsersRevision() ?? 0) > lastRevision || usersFile.savedUsers()?.length === 0)
    problems.push('its log may lack the latest changes to users, so revoked tokens could work again');
  problems.push(...shardProblems);
  problems.push(...checkQuorumIsLost(peers, role === 'voter'));
  const committedIndex = Math.max(metaGroupState.commit, metaGroupState.appliedIndex);
  const clusterId = stateMachine.clusterId(metaGroupState.group) ?? null;
  return { id, clusterId, role, lastTerm, lastIndex, committedIndex, lastWritten, shards, peers, problems };
}

function roleOf({ role }: Member): NodeInfo['role'] {
  // `role` is a bit set, because a member can be in both halves of a joint configuration. A member that is only in the
  // old half is leaving.
  if ((role & ROLE.voter) !== 0) return 'voter';
  return (role & ROLE.learner) !== 0 ? 'learner' : 'leaving';
}

/**
 * Returns a problem message if the reachable voters, together with this node, still form a quorum. Otherwise returns an
 * empty array.
 */
function checkQuorumIsLost(peers: readonly SurvivorPeer[], isThisNodeVoter: boolean): string[] {
  const voters = peers.filter(({ role }) => role === 'voter');
  const reachable = voters.filter((voter) => voter.isReachable);
  const ownVotes = isThisNodeVoter ? 1 : 0;
  if (reachable.length === 0 || (reachable.length + ownVotes) * 2 <= voters.length + ownVotes) return [];
  const names = reachable.map(({ id, address }) => `node ${id} at ${address}`).join(', ');
  return [
    `a quorum still seems to exist: connections are accepted by ${names}. If those nodes have lost their data, stop them first; otherwise restart this node normally instead of recovering it`,
  ];
}

/** Returns true if a TCP connection to `address` succeeds. */
async function isReachable(address: string | undefined): Promise<boolean> {
  if (address === undefined) return false;
  const target = parseHostPort(address);
  await waitForLookup(target.host).catch(() => undefined); // The connection then fails too.
  return await new Promise((resolve) => {
    const socket = connect({ ...target, lookup: sharedLookup, timeout: PROBE_TIMEOUT_MS });
    const finish = (isConnected: boolean): void => {
      socket.destroy();
      resolve(isConnected);
    };
    socket.once('connect', () => finish(true));
    socket.once('timeout', () => finish(false));
    socket.once('error', () => finish(false));
  });
}
