import { readdir, stat, utimes } from 'node:fs/promises';
import { connect } from 'node:net';
import { join } from 'node:path';
import type { NodeInfo } from '../client/admin/cluster.js';
import { type Member, ROLE } from '../proto/group-conf.js';
import type { GroupRecovery, Storage } from '../storage/index.js';
import { parseHostPort } from '../transport/address.js';
import type { Holdings } from './holdings.js';
import type { ShardsHeld, SurvivingShard } from './surviving-shards.js';

/**
 * Describes a surviving node's data directory. {@link Store.recover} passes it to the `confirm` callback.
 *
 * If several nodes survive, recover the one with the highest `lastTerm`, and among those the one with the highest
 * `lastIndex`. If the store has several shards, compare the entries of `shards` instead.
 */
export interface Survivor {
  /** The surviving node's id. */
  readonly id: number;
  /** The old cluster's id, as 32 hexadecimal digits, or an empty string if this node never learned it. */
  readonly cluster: string;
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
  readonly others: readonly OtherReplica[];
  /** Human-readable reasons not to recover this directory. Unless it is empty, recovery requires `force`. */
  readonly problems: readonly string[];
}

/** Another member of the surviving node's cluster. */
export interface OtherReplica {
  /** The member's node id. */
  readonly id: number;
  /** The member's role: `'voter'`, `'learner'` or `'leaving'`. */
  readonly role: NodeInfo['role'];
  /** The member's peer address as `host:port`, or an empty string if it is unknown. */
  readonly address: string;
  /** True if `address` accepted a TCP connection within one second, which suggests that the node is still running. */
  readonly answers: boolean;
}

const PROBE_MS = 1_000;

export async function survey(
  storage: Storage,
  group: GroupRecovery,
  { lastTerm, lastIndex, conf }: Holdings,
  { shards, problems: lacks }: ShardsHeld,
  lastWritten: Date | null,
): Promise<Survivor> {
  const { identity, stateMachine } = storage;
  const id = identity.replica;
  const own = conf.members.get(id);
  const isRemoved = own === undefined || (own.uid !== null && own.uid !== identity.uid);
  const role = isRemoved ? 'removed' : roleOf(own);
  const others = await Promise.all(
    [...conf.members]
      .filter(([other]) => other !== id)
      .map(async ([other, member]): Promise<OtherReplica> => {
        const { address } = member;
        return { id: other, role: roleOf(member), address, answers: await answers(address) };
      }),
  );
  const problems: string[] = [];
  if (isRemoved) problems.push('this node was removed from the cluster, so its data may be outdated');
  for (const doubt of new Set(storage.recoveredGroups().map(({ damaged }) => damaged?.description))) {
    if (doubt !== undefined) problems.push(`its log may lack acknowledged writes: ${doubt}`);
  }
  problems.push(...lacks);
  problems.push(...livingMajority(others, role === 'voter'));
  const committedIndex = Math.max(group.commit, group.appliedIndex);
  const cluster = stateMachine.clusterId(group.group);
  return { id, cluster, role, lastTerm, lastIndex, committedIndex, lastWritten, shards, others, problems };
}

function roleOf({ role }: Member): NodeInfo['role'] {
  if ((role & ROLE.voter) !== 0) return 'voter';
  return role === ROLE.learner ? 'learner' : 'leaving';
}

/** Returns a problem if the reachable voters, together with this node, still form a quorum. */
function livingMajority(others: readonly OtherReplica[], votes: boolean): string[] {
  const voters = others.filter(({ role }) => role === 'voter');
  const alive = voters.filter((voter) => voter.answers);
  const own = votes ? 1 : 0;
  if (alive.length === 0 || (alive.length + own) * 2 <= voters.length + own) return [];
  const names = alive.map(({ id, address }) => `node ${id} at ${address}`).join(', ');
  return [
    `a quorum still seems to exist: connections are accepted by ${names}. If those nodes have lost their data, stop them first; otherwise restart this node normally instead of recovering it`,
  ];
}

/** Returns true if a TCP connection to `address` succeeds. */
function answers(address: string): Promise<boolean> {
  if (address === '') return Promise.resolve(false);
  return new Promise((resolve) => {
    const socket = connect({ ...parseHostPort(address), timeout: PROBE_MS });
    const end = (found: boolean): void => {
      socket.destroy();
      resolve(found);
    };
    socket.once('connect', () => end(true));
    socket.once('timeout', () => end(false));
    socket.once('error', () => end(false));
  });
}

/**
 * Returns the WAL's files with their modification times. Errors are ignored, because opening the directory reports them
 * later.
 */
async function logFiles(dir: string): Promise<{ readonly path: string; readonly written: Date }[]> {
  const folder = join(dir, 'log');
  const names = await readdir(folder).catch(() => []);
  const files = names.map(async (name) => {
    const path = join(folder, name);
    const found = await stat(path).catch(() => undefined);
    return found === undefined ? [] : [{ path, written: found.mtime }];
  });
  return (await Promise.all(files)).flat();
}

/** Returns the time of the last write to the WAL, or null if it has no files. */
export async function lastWrite(dir: string): Promise<Date | null> {
  const times = (await logFiles(dir)).map(({ written }) => written.getTime());
  return times.length === 0 ? null : new Date(Math.max(...times));
}

/**
 * Resets the modification times that opening the WAL has changed, so that a later inspection reports the same
 * `lastWritten`.
 */
export async function forgetLook(dir: string, before: Date | null): Promise<void> {
  if (before === null) return;
  const touched = (await logFiles(dir)).filter(({ written }) => written > before);
  await Promise.all(touched.map(({ path }) => utimes(path, before, before)));
}
