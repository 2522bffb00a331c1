// Formats the shard table of `eraft status` and `eraft shard`.

import type { JsonBytes } from '../base/bytes.js';
import { originText } from '../doctor/splits.js';
import { DEFAULT_GROUP } from '../proto/frame.js';
import { areSameNodes } from '../proto/placement.js';
import type { ShardStatus } from '../proto/status.js';
import { amount, tableOf } from './io.js';

const KEY_LENGTH_MAX = 32;
/**
 * Matches text that can be printed without quotes: it has no leading or trailing space, control characters or quotes.
 */
const PLAIN = /^[^\s"\p{C}]([^"\p{C}]*[^\s"\p{C}])?$/u;

/** Formats a key for a table: simple text as it is, other text in quotes, and binary data in hexadecimal. */
export function readableKey(key: JsonBytes): string {
  if (typeof key !== 'string') return shortened(`0x${Buffer.from(key.base64, 'base64').toString('hex')}`);
  if (key === '') return '(first)';
  return shortened(PLAIN.test(key) ? key : JSON.stringify(key));
}

function shortened(text: string): string {
  return text.length <= KEY_LENGTH_MAX ? text : `${text.slice(0, KEY_LENGTH_MAX - 1)}…`;
}

/** Returns true if at least half of the shard's nodes are unreachable. */
export function isUnusable({ nodes }: ShardStatus, away: readonly number[]): boolean {
  return 2 * nodes.filter((node) => away.includes(node)).length >= nodes.length;
}

/**
 * @param isCurrent - False for a past configuration, which has no leader or size information.
 * @param unreachable - The ids of the unreachable nodes.
 */
export function shardTable(shards: readonly ShardStatus[], isNow = true, away: readonly number[] = []): string[] {
  const rows = [['shard', 'start key', 'nodes', ...(isNow ? ['leader', 'size'] : []), 'split', '']];
  for (const shard of shards) {
    const { id, start, nodes, leader, bytes, learners, pinned, wanted = [], wantedLeader = null } = shard;
    const missing = nodes.filter((node) => away.includes(node));
    const leads = leader === null || missing.includes(leader) ? 'NONE' : String(leader);
    const moments = isNow ? [leads, bytes === 0 ? '-' : amount(bytes)] : [];
    const remarks = [
      missing.length === 0 ? '' : `${missing.join(' and ')} unreachable${isUnusable(shard, away) ? ': UNAVAILABLE' : ''}`,
      learners.length > 0 ? `${id === DEFAULT_GROUP ? 'copying' : 'moving'} to ${learners.join(', ')}` : '',
      pinned !== true ? '' : areSameNodes(nodes, wanted) ? 'pinned' : `pinned to ${wanted.join(', ')}`,
      wantedLeader === null ? '' : `preferred leader ${wantedLeader}`,
    ];
    const remark = remarks.filter((each) => each !== '').join('; ');
    rows.push([
      String(id),
      readableKey(start),
      nodes.join(', '),
      ...moments,
      shard.origin ? originText(shard.origin) : '-',
      remark,
    ]);
  }
  return tableOf(rows);
}
