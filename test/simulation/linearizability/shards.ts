// Is a history over several shards strictly serializable? Revisions of different keys say nothing of each other there.
//
// First each key alone, with all that its revisions prove (by-key.ts). Then one order is searched for all keys together. In it
// transactions, reads of several keys, snapshot scans and backups have one moment each, and the revisions of each key rise.
// Other scans and deletions of ranges go from shard to shard: they have a moment for each key.
import { byKey, partOf } from './by-key.js';
import type { History, Input } from './history.js';
import { checkHistory, type Verdict } from './index.js';
import { allKeys } from './tasks.js';

export function checkShardedHistory(history: History): Verdict {
  for (const part of byKey(history).values()) {
    const verdict = checkHistory(part);
    if (!verdict.ok) return verdict;
  }
  const keys = allKeys(history);
  const moments = history.flatMap((op) => (hasOneMoment(op.input) ? op : keys.flatMap((key) => partOf(op, key) ?? [])));
  return checkHistory(moments, { revisions: 'by key' });
}

function hasOneMoment(input: Input): boolean {
  return input.op === 'scan' ? input.snapshot === true : input.op !== 'deleteRange';
}
