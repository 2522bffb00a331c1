// Formats the shard table of `eraft status` and `eraft shard`.

import type { JsonBytes } from '../base/bytes.js';
import { formatBytes } from '../base/format.js';
import { formatTupleKey } from '../base/tuple-text.js';
import { formatShardOrigin } from '../doctor/shard-messages.js';
import { META_GROUP } from '../proto/frame.js';
import { areSameNodes } from '../proto/placement.js';
import type { ShardStatus } from '../proto/status.js';
import { formatTable } from './io.js';

const KEY_LENGTH_MAX = 32;
/**
 * Matches text that can be printed without quotes: it has no leading or trailing space, control characters or quotes.
 */
const UNAMBIGUOUS_TEXT = /^[^\s"\p{C}]([^"\p{C}]*[^\s"\p{C}])?$/u;

/**
 * Formats a key for a table: simple text as it is, other text in quotes, and binary data in hexadecimal. The empty key
 * is the start of the first shard.
 */
export function formatStartKey(key: JsonBytes): string {
  const tuple = formatTupleKey(typeof key === 'string' ? Buffer.from(key) : Buffer.from(key.base64, 'base64'));
  if (tuple !== undefined) return truncate(tuple);
  if (typeof key !== 'string') return truncate(`0x${Buffer.from(key.base64, 'base64').toString('hex')}`);
  if (key === '') return '(first)';
  return truncate(UNAMBIGUOUS_TEXT.test(key) ? key : JSON.stringify(key));
}

function truncate(text: string): string {
  return text.length <= KEY_LENGTH_MAX ? text : `${text.slice(0, KEY_LENGTH_MAX - 1)}…`;
}

/** Returns true if at least half of the shard's nodes are unreachable. */
export function hasLostQuorum({ nodes }: ShardStatus, unreachable: readonly number[]): boolean {
  return 2 * nodes.filter((node) => unreachable.includes(node)).length >= nodes.length;
}

/**
 * The `split` column names the shard from which each shard was split, and the cause.
 *
 * @param isCurrent - False for an earlier version of the shard list, which has no leader or size information.
 * @param unreachable - The ids of the unreachable nodes.
 */
export function formatShardTable(
  shards: readonly ShardStatus[],
  isCurrent: boolean,
  unreachable: readonly number[] = [],
): string[] {
  const rows = [['shard', 'start key', 'nodes', ...(isCurrent ? ['leader', 'size'] : []), 'split', '']];
  for (const shard of shards) {
    const { id, start, nodes, leader, bytes, origin } = shard;
    const hasLeader = leader !== null && !(nodes.includes(leader) && unreachable.includes(leader));
    rows.push([
      String(id),
      formatStartKey(start),
      nodes.join(', '),
      ...(isCurrent ? [hasLeader ? String(leader) : 'NONE', bytes === 0 ? '-' : formatBytes(bytes)] : []),
      origin ? formatShardOrigin(origin) : '-',
      notesOf(shard, unreachable).join('; '),
    ]);
  }
  return formatTable(rows);
}

function notesOf(shard: ShardStatus, unreachable: readonly number[]): string[] {
  const { id, nodes, learners, pinned, wanted = [], wantedLeader = null } = shard;
  const missing = nodes.filter((node) => unreachable.includes(node));
  const notes: string[] = [];
  if (missing.length > 0)
    notes.push(`${missing.join(' and ')} unreachable${hasLostQuorum(shard, unreachable) ? ': UNAVAILABLE' : ''}`);
  // The meta group is copied to new nodes rather than moved.
  if (learners.length > 0) notes.push(`${id === META_GROUP ? 'copying' : 'moving'} to ${learners.join(', ')}`);
  if (pinned === true) notes.push(areSameNodes(nodes, wanted) ? 'pinned' : `pinned to ${wanted.join(', ')}`);
  if (wantedLeader !== null) notes.push(`preferred leader ${wantedLeader}`);
  return notes;
}
