// The first phase of a cross-shard snapshot, a point-in-time view of several shards (see coordinator.ts). Finds the
// shards that cover the keys, and checks that their leaders are available. Later phases pause the writes of these
// shards, and *pin* a RocksDB snapshot on each.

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
 * Asks the leader of each shard that overlaps `ranges` for the shard's current key range.
 *
 * @param onWaitingFor - Called at the start and after each response, with the id of a shard that has yet to respond.
 * @returns The shards to pin, in key order.
 * @throws EraftError if a leader does not respond, or the shards do not cover `ranges`.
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
    // `BARRIER_TIMEOUT_MS` is the longest time for which writes may be paused. A slower shard would make the snapshot
    // fail anyway.
    writeFrameHeader(frame, /* offset */ 0, FRAME.crossShardSnapshot, group, /* requestId */ 0, BARRIER_TIMEOUT_MS);
    const response = await awaitResponse(
      // `submit` routes the frame to the shard's leader, and delivers the response to `requester`.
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
