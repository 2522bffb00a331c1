// The first phase of a cross-shard snapshot, a point-in-time view of several shards (see coordinator.ts). Finds the
// shards that cover the keys, and checks that their leaders are available before any writes are paused.

import { compareBytes } from '../../base/bytes.js';
import { EraftError } from '../../base/errors.js';
import {
  compareByFirstKey,
  decodeCrossShardSnapshot,
  encodeCrossShardSnapshotRequest,
  findShardForKey,
  type HexKeyRange,
  type PinnedShard,
  rangeFromHex,
} from '../../proto/cross-shard-snapshot.js';
import { FRAME, writeFrameHeader } from '../../proto/frame.js';
import { type ShardMap, shardIndexOf } from '../../proto/shard-map.js';
import type { KvContext } from '../context.js';
import { awaitResponse } from '../responses.js';
import { BARRIER_TIMEOUT_MS } from './participant.js';

/**
 * Probes the leader of each shard that overlaps `ranges`.
 *
 * @param onWaitingFor - Called with a shard that has not responded yet.
 * @returns The shards to pin, in key order, as their leaders describe them.
 * @throws EraftError (rejects)
 */
export async function discoverShards(
  context: KvContext,
  ranges: readonly HexKeyRange[],
  onWaitingFor: (group: number) => void,
): Promise<PinnedShard[]> {
  const pendingGroups = groupsCovering(context.multiRaft.shardMap.map, ranges);
  const shards: PinnedShard[] = [];
  let isFinished = false;
  const reportProgress = (): void => {
    const [group] = pendingGroups;
    if (group !== undefined && !isFinished) onWaitingFor(group);
  };
  const probe = async (group: number): Promise<void> => {
    const frame = encodeCrossShardSnapshotRequest({ type: 'probe' });
    // A shard that cannot respond within the time limit of the later write pause would make the snapshot fail anyway.
    writeFrameHeader(frame, /* offset */ 0, FRAME.crossShardSnapshot, group, /* requestId */ 0, BARRIER_TIMEOUT_MS);
    const response = await awaitResponse(
      (requester) => context.submit(frame, requester),
      FRAME.crossShardSnapshotReply,
      decodeCrossShardSnapshot,
    );
    shards.push(...response.shards);
    pendingGroups.delete(group);
    reportProgress();
  };
  reportProgress();
  await Promise.all([...pendingGroups].map(probe)).finally(() => {
    isFinished = true;
  });
  shards.sort(compareByFirstKey);
  if (ranges.every((range) => coversRange(shards, range))) return shards;
  throw new EraftError(
    'ERAFT_UNAVAILABLE',
    'a shard has split, and the shard map of this node does not include the new shard yet',
  );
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

/** Returns whether the shards cover the range without a gap. An empty `end` means unbounded. */
function coversRange(shards: readonly PinnedShard[], { first, end }: HexKeyRange): boolean {
  for (let shard = findShardForKey(shards, first); shard !== undefined; shard = findShardForKey(shards, shard.end)) {
    if (shard.end === '' || (end !== '' && end <= shard.end)) return true;
  }
  return false;
}
