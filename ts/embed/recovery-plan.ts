// Describes an unsafe recovery (recovery.ts) to the operator, who must confirm it.

import { connect } from 'node:net';
import { type JsonBytes, toJsonBytes } from '../base/bytes.js';
import { sharedLookup, waitForLookup } from '../base/dns.js';
import { compareByFirstKey, formatRange, type KeyRange } from '../base/key-range.js';
import type { NodeInfo } from '../client/admin/cluster.js';
import { type GroupConf, type Member, ROLE } from '../proto/group-conf.js';
import { parseHostPort } from '../transport/address.js';
import { hasLeft, type Outdated, type SourceReplica, type Sources } from './recovery-sources.js';
import type { Survivor } from './survivor.js';

/** Describes what {@link Store.recover} has found, and the data that the new cluster would get. */
export interface RecoveryPlan {
  /** The old cluster's id, as 32 hexadecimal digits, or `null` if no surviving node has learned it. */
  readonly clusterId: string | null;
  /** The data directories that were read. The first one receives the result. */
  readonly directories: readonly RecoveryDirectory[];
  /** The directories that are empty or too damaged to supply any data, each with a human-readable reason. */
  readonly skipped: readonly { readonly dir: string; readonly reason: string }[];
  /** The replica of the meta group that supplies the users. */
  readonly meta: RecoverySource;
  /** The key ranges that the new cluster gets, in key order, each with the replica that supplies it. */
  readonly ranges: readonly (RecoveryRange & RecoverySource)[];
  /** The key ranges that no directory has, in key order. They are lost. */
  readonly missing: readonly RecoveryRange[];
  /** The cluster's members, except for the node that receives the result. */
  readonly peers: readonly RecoveryPeer[];
  /**
   * Human-readable reasons not to proceed, including each skipped directory and each damaged log. If there are any,
   * recovery requires the `force` option.
   */
  readonly problems: readonly string[];
}

/** The data directory of a surviving node. */
export interface RecoveryDirectory {
  /** The absolute path. */
  readonly dir: string;
  /** The node's id. */
  readonly id: number;
  /** The node's role in the latest configuration. `'removed'` means that the cluster has continued without it. */
  readonly role: NodeInfo['role'] | 'removed';
  /** The time of the last write to the node's log, or null if it is unknown. */
  readonly lastWritten: Date | null;
  /** Why the node's log may have lost entries, in human-readable form, or null if it is intact. */
  readonly logDamage: string | null;
}

/** A range of keys. A key that is not valid UTF-8 is given as `{ base64 }`. */
export interface RecoveryRange {
  /** The first key (inclusive), or an empty string if the range starts at the beginning of the key space. */
  readonly start: JsonBytes;
  /** The key at which the range ends (exclusive), or null if it extends to the end of the key space. */
  readonly end: JsonBytes | null;
}

/** A replica from which the new cluster gets data. */
export interface RecoverySource {
  /** The data directory that has the replica. */
  readonly dir: string;
  /** The id of the replica's shard. Shard 1 is the meta group, which holds all keys until the first split. */
  readonly shard: number;
  /** The term of the replica's last usable log entry. Terms and indexes of different shards are not comparable. */
  readonly lastTerm: number;
  /** The index of that entry. */
  readonly lastIndex: number;
  /** True if the directories show that the old cluster went on without this copy. Even if false, it may lack writes. */
  readonly isOutdated: boolean;
}

/** Another member of the old cluster. */
export interface RecoveryPeer {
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

const WHY_OUTDATED: Readonly<Record<Outdated, string>> = {
  behind: 'the shard has later entries, which cannot be applied to this replica',
  split: 'the shard was split, and no directory has the later data of these keys',
  removed: 'this replica or its node was removed, for example by a move or because it had diverged',
};

/**
 * Describes the recovery, and probes whether the old cluster's nodes are still running.
 *
 * @param survivors - The first one receives the result.
 */
export async function describeRecovery(
  survivors: readonly Survivor[],
  unopened: RecoveryPlan['skipped'],
  { meta, ranges, missing }: Sources & { readonly meta: SourceReplica },
  { members }: GroupConf,
): Promise<RecoveryPlan> {
  const directories = survivors.map(({ dir, storage: { identity }, replicas, lastWritten }): RecoveryDirectory => {
    const member = members.get(identity.nodeId);
    const role = member === undefined || hasLeft(members, identity) ? 'removed' : roleOf(member);
    const logDamage = replicas.find((replica) => replica.logDamage !== undefined)?.logDamage ?? null;
    return { dir, id: identity.nodeId, role, lastWritten, logDamage };
  });
  const peers = await Promise.all([...members].filter(([id]) => id !== directories[0]?.id).map(probePeer));
  const sorted = ranges.toSorted((a, b) => compareByFirstKey(a.keys, b.keys));
  const skipped = [...unopened, ...survivors.flatMap(reportIfEmpty)];
  // Whatever may hide newer data is a problem, even if the chosen replicas show no sign of such data.
  const problems = [
    ...skipped.map(({ dir, reason }) => `${dir} is skipped, but may have had newer data: ${reason}`),
    ...missing.map((keys) => `no directory has the keys ${formatRange(keys)}`),
    ...checkAllShardsHaveState(survivors),
    ...sorted.flatMap((range) => checkIsCurrent(`the keys ${formatRange(range.keys)}`, range)),
    ...checkIsCurrent('the users', meta),
    ...survivors.flatMap((survivor) => checkTombstones(survivor, sorted)),
    ...[meta, ...sorted].flatMap(checkVerdict),
    ...directories.flatMap(checkLogIsIntact),
    ...survivors.flatMap((survivor) => checkUsersFile(survivor, meta)),
    ...checkQuorumIsLost(peers, directories),
  ];
  return {
    clusterId: meta.state.clusterId ?? null,
    directories,
    skipped,
    meta: describeSource(meta),
    ranges: sorted.map((range) => ({ ...describeRange(range.keys), ...describeSource(range) })),
    missing: missing.map(describeRange),
    peers,
    problems: [...new Set(problems)],
  };
}

function describeRange({ first, end }: KeyRange): RecoveryRange {
  return { start: toJsonBytes(first), end: end.length === 0 ? null : toJsonBytes(end) };
}

function describeSource({ replica: { dir, group }, state, outdated }: SourceReplica): RecoverySource {
  return { dir, shard: group, lastTerm: state.term, lastIndex: state.index, isOutdated: outdated !== undefined };
}

/** The logs and the users file of such a directory still show what the chosen replicas lack. */
function reportIfEmpty({ dir, replicas, storeDamage }: Survivor): RecoveryPlan['skipped'] {
  const hasState = replicas.some(({ state }) => state !== undefined);
  return hasState ? [] : [{ dir, reason: storeDamage ?? 'its store is empty or was discarded' }];
}

/**
 * Reports the shards that are known only from a log or a tombstone. Their ranges are unknown, so an ancestor may supply
 * their keys without a sign that they are outdated.
 */
function checkAllShardsHaveState(survivors: readonly Survivor[]): string[] {
  const withState = new Set(survivors.flatMap(({ replicas }) => replicas.map(({ state }) => state?.group)));
  return survivors.flatMap(({ dir, replicas, storage, storeDamage = 'it has no data' }) =>
    [...replicas, ...storage.tombstones()]
      .filter(({ group }) => !withState.has(group))
      .map((known) => {
        const cause = 'log' in known ? `is unusable: ${storeDamage}` : 'was removed';
        return `the keys of shard ${known.group} are missing or outdated, because its replica in ${dir} ${cause}`;
      }),
  );
}

/** A source whose configuration still has a removed replica has missed that removal, and all later writes. */
function checkTombstones({ dir, storage }: Survivor, sources: readonly SourceReplica[]): string[] {
  const removedIds = new Map(storage.tombstones().map(({ group, replicaId }) => [group, replicaId]));
  return sources
    .filter(({ replica: { group, log } }) => log.conf.members.has(removedIds.get(group) ?? 0))
    .map(
      ({ replica }) => `shard ${replica.group} of ${replica.dir} is outdated: it has missed a move away from ${dir}`,
    );
}

function checkIsCurrent(subject: string, { replica: { group, dir }, outdated }: SourceReplica): string[] {
  return outdated === undefined
    ? []
    : [`${subject} may be outdated in shard ${group} of ${dir}: ${WHY_OUTDATED[outdated]}`];
}

/** The lost entries can belong to any shard, and can be newer than those of the replica that was chosen instead. */
function checkLogIsIntact({ dir, logDamage }: RecoveryDirectory): string[] {
  if (logDamage === null) return [];
  // A corruption's description names only the damaged entries, but the intact ones after them are dropped too.
  return [`the log in ${dir} may lack acknowledged writes, and all after its last index are lost: ${logDamage}`];
}

function checkVerdict({ replica: { group, dir, log }, isDiverged }: SourceReplica): string[] {
  if (isDiverged) return [`a consistency check found that shard ${group} in ${dir} differs from that of a quorum`];
  if (!log.conf.verdict?.isDisputed) return [];
  return [`the replicas of shard ${group} differ, and it is unknown whether that in ${dir} is right`];
}

function checkUsersFile({ dir, storage: { usersFile } }: Survivor, meta: SourceReplica): string[] {
  // An empty table means that the users file was damaged, so the revision of the latest change is unknown.
  if ((usersFile.savedUsersRevision() ?? 0) <= meta.state.revision && usersFile.savedUsers()?.length !== 0) return [];
  return [`the users file in ${dir} is damaged or newer than the recovered users, so revoked tokens could work again`];
}

/** Reports if the reachable voters, together with those whose directories were given, still form a quorum. */
function checkQuorumIsLost(peers: readonly RecoveryPeer[], directories: readonly RecoveryDirectory[]): string[] {
  const isVoter = ({ role }: RecoveryPeer | RecoveryDirectory): boolean => role === 'voter';
  const countVoters = (nodes: readonly RecoveryPeer[]): number =>
    new Set([...nodes, ...directories].filter(isVoter).map(({ id }) => id)).size;
  const reachable = peers.filter((peer) => isVoter(peer) && peer.isReachable);
  if (reachable.length === 0 || countVoters(reachable) * 2 <= countVoters(peers)) return [];
  const names = reachable.map(({ id, address }) => `node ${id} at ${address}`).join(', ');
  return [
    `a quorum still seems to exist: connections are accepted by ${names}. If those nodes have lost their data, stop them first; otherwise restart this node normally instead of recovering it`,
  ];
}

async function probePeer([id, member]: [number, Member]): Promise<RecoveryPeer> {
  return { id, role: roleOf(member), address: member.address, isReachable: await isReachable(member.address) };
}

function roleOf({ role }: Member): NodeInfo['role'] {
  // `role` is a bit set, because a member can be in both halves of a joint configuration. A member that is only in the
  // old half is leaving.
  if ((role & ROLE.voter) !== 0) return 'voter';
  return (role & ROLE.learner) !== 0 ? 'learner' : 'leaving';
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
