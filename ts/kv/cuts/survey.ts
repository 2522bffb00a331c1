// The first phase of a cross-shard snapshot: finds the shards that cover the keys, and probes their leaders.

import { compareBytes } from '../../base/bytes.js';
import { EraftError } from '../../base/errors.js';
import {
  byFirst,
  type CutRange,
  type CutShard,
  decodeCut,
  encodeCutRequest,
  keysOf,
  shardWith,
} from '../../proto/cut-frames.js';
import { FRAME, writeFrameHeader } from '../../proto/frame.js';
import { placeOf, type ShardMap } from '../../proto/shard-map.js';
import { answerTo } from '../answer.js';
import type { KvContext } from '../context.js';
import { HOLD_MS } from './holds.js';

/**
 * Probes the leader of each shard that overlaps `ranges`.
 *
 * @param onShard - Called with a shard that has not responded yet.
 * @returns The shards in key order, as their leaders describe them.
 * @throws EraftError (rejects)
 */
export async function survey(
  context: KvContext,
  ranges: readonly CutRange[],
  onShard: (group: number) => void,
): Promise<CutShard[]> {
  const groups = groupsOf(context.host.shardMap.map, ranges);
  const shards: CutShard[] = [];
  let isOver = false;
  const tell = (): void => {
    const [group] = groups;
    if (group !== undefined && !isOver) onShard(group);
  };
  const look = async (group: number): Promise<void> => {
    const frame = encodeCutRequest({ what: 'look' });
    writeFrameHeader(frame, 0, FRAME.cut, group, 0, HOLD_MS);
    const found = await answerTo((from) => context.ask(frame, from), FRAME.cutReply, decodeCut);
    shards.push(...found.shards);
    groups.delete(group);
    tell();
  };
  tell();
  await Promise.all([...groups].map(look)).finally(() => {
    isOver = true;
  });
  shards.sort(byFirst);
  if (ranges.every((range) => covers(shards, range))) return shards;
  throw new EraftError('ERAFT_UNAVAILABLE', 'a shard has split, and the shard map of this node does not include the new shard yet');
}

function groupsOf(map: ShardMap, ranges: readonly CutRange[]): Set<number> {
  const groups = new Set<number>();
  for (const { first, end } of ranges.map(keysOf)) {
    for (let i = placeOf(map, first); ; i++) {
      const shard = map.shards[i];
      if (shard === undefined || (end.length > 0 && compareBytes(shard.start, end) >= 0)) break;
      groups.add(shard.group);
    }
  }
  return groups;
}

function covers(shards: readonly CutShard[], { first, end }: CutRange): boolean {
  for (let shard = shardWith(shards, first); shard !== undefined; shard = shardWith(shards, shard.end)) {
    if (shard.end === '' || (end !== '' && end <= shard.end)) return true;
  }
  return false;
}
