// The first phase of a cross-shard snapshot, a point-in-time view of several shards (see coordinator.ts). Finds the
// groups that must take part, and checks that their leaders are available. Later phases pause the writes of these
// groups, and *pin* a RocksDB snapshot on each.

import { compareBytes } from '../../base/bytes.js';
import { EraftError } from '../../base/errors.js';
import {
  compareByFirstKey,
  decodeStepReply,
  encodeCrossShardSnapshotRequest,
  findShardForKey,
  type HexKeyRange,
  overlapsAny,
  type PinnedShard,
  rangeFromHex,
  type ShardLock,
  type StepReply,
} from '../../proto/cross-shard-snapshot.js';
import { FRAME, writeFrameHeader } from '../../proto/frame.js';
import { type ShardMap, shardIndexOf } from '../../proto/shard-map.js';
import type { KvContext } from '../context.js';
import { awaitResponse } from '../responses.js';
import { BARRIER_TIMEOUT_MS } from './participant.js';

/** The keys that a snapshot must cover. */
export interface SnapshotScope {
  /** Sorted and disjoint. */
  readonly ranges: readonly HexKeyRange[];
  /** True if no key outside `ranges` will be read. By default, the snapshot covers all keys of their shards. */
  readonly readsOnlyRanges?: boolean;
}

/** The groups that a snapshot pins. */
export interface SnapshotPlan {
  /** The shards whose keys will be read, in key order. */
  readonly shards: readonly PinnedShard[];
  /** The leader's node of each of these shards, and of each further group that is pinned with them. */
  readonly nodeByGroup: ReadonlyMap<number, number>;
  /**
   * Returns false if none of the lock's keys will be read. A transaction writes only keys that it has locked, so the
   * snapshot can ignore such a lock, and does not depend on the availability of its coordinator.
   */
  readonly mayRead: (lock: ShardLock) => boolean;
}

/**
 * Finds the shards that overlap `ranges`, and the coordinators of the transactions that have locked keys in the scope.
 *
 * @param otherGroups - Further groups to pin.
 * @param onWaitingFor - Called at the start and after each response, with the id of a shard that has yet to respond.
 * @throws EraftError if a leader does not respond, or the shards do not cover `ranges`.
 */
export async function discoverShards(
  context: KvContext,
  { ranges, readsOnlyRanges }: SnapshotScope,
  otherGroups: readonly number[],
  onWaitingFor: (group: number) => void,
): Promise<SnapshotPlan> {
  const groups = groupsCovering(context.multiRaft.shardMap.map, ranges);
  const probes = await probeGroups(context, new Set([...groups, ...otherGroups]), onWaitingFor);
  const replies = [...probes.values()];
  const shards = replies.flatMap((reply) => reply.shards).sort(compareByFirstKey);
  if (!ranges.every((range) => coversRange(shards, range)))
    throw new EraftError(
      'ERAFT_UNAVAILABLE',
      'a shard has split, and the shard map of this node does not include the new shard yet',
    );
  const mayRead = (lock: ShardLock): boolean => overlapsAny(readsOnlyRanges ? ranges : shards, lock);
  const locks = replies.flatMap((reply) => reply.locks).filter(mayRead);
  const nodeByGroup = leadersOf(probes);
  const coordinators = await findOtherCoordinators(context, locks, nodeByGroup, onWaitingFor);
  return { shards, nodeByGroup: new Map([...nodeByGroup, ...coordinators]), mayRead };
}

/** Returns the leader's node of each group that coordinates one of `locks` and is not in `knownGroups`. */
export async function findOtherCoordinators(
  context: KvContext,
  locks: readonly ShardLock[],
  knownGroups: ReadonlyMap<number, unknown>,
  onWaitingFor: (group: number) => void = () => undefined,
): Promise<Map<number, number>> {
  const groups = locks.map(({ coordinator }) => coordinator).filter((group) => !knownGroups.has(group));
  return leadersOf(await probeGroups(context, new Set(groups), onWaitingFor));
}

function leadersOf(probes: ReadonlyMap<number, StepReply>): Map<number, number> {
  return new Map([...probes].map(([group, { node }]) => [group, node]));
}

/** Sends a probe to the leader of each group, and returns the replies by group. Empties `pendingGroups`. */
async function probeGroups(
  context: KvContext,
  pendingGroups: Set<number>,
  onWaitingFor: (group: number) => void,
): Promise<Map<number, StepReply>> {
  const replies = new Map<number, StepReply>();
  let isFinished = false;
  const reportProgress = (): void => {
    const [group] = pendingGroups;
    if (group !== undefined && !isFinished) onWaitingFor(group);
  };
  const probe = async (group: number): Promise<void> => {
    const frame = encodeCrossShardSnapshotRequest({ type: 'probe' });
    // `BARRIER_TIMEOUT_MS` is the longest time for which writes may be paused. A slower shard would make the snapshot
    // fail anyway.
    writeFrameHeader(frame, /* offset */ 0, FRAME.crossShardSnapshot, group, /* requestId */ 0, BARRIER_TIMEOUT_MS);
    const response = await awaitResponse(
      // `submit` routes the frame to the shard's leader, and delivers the response to `requester`.
      (requester) => context.submit(frame, requester),
      FRAME.crossShardSnapshotReply,
      decodeStepReply,
    );
    replies.set(group, response);
    pendingGroups.delete(group);
    reportProgress();
  };
  reportProgress();
  await Promise.all([...pendingGroups].map(probe)).finally(() => {
    isFinished = true;
  });
  return replies;
}

function groupsCovering(map: ShardMap, ranges: readonly HexKeyRange[]): Set<number> {
  const groups = new Set<number>();
  for (const { first, end } of ranges.map(rangeFromHex)) {
    for (let i = shardIndexOf(map, first); ; i++) {
      const shard = map.shards[i];
      if (shard === undefined || (end.length > 0 && compareBytes(shard.start, end) >= 0)) break;
      groups.add(shard.group);
    }
  }
  return groups;
}

/**
 * Returns whether the shards cover the range without a gap. An empty `end` means unbounded. Keys are hex strings, which
 * sort like their bytes.
 */
function coversRange(shards: readonly PinnedShard[], { first, end }: HexKeyRange): boolean {
  for (let shard = findShardForKey(shards, first); shard !== undefined; shard = findShardForKey(shards, shard.end)) {
    if (shard.end === '' || (end !== '' && end <= shard.end)) return true;
  }
  return false;
}
