// Checks that the history of a sharded store is strictly serializable. Each shard has its own revisions, so they are
// unrelated between keys.
//
// First, each key is checked separately, including its revisions (by-key.ts). Then the checker searches for one order
// of the operations on all keys. In that order, transactions, multi-key reads and scans with the `snapshot` option
// (which also model backups) are atomic, and each key's revisions increase. Other scans and range deletions proceed
// shard by shard, so they count as one operation per key.
import { historiesByKey, projectOntoKey } from './by-key.js';
import type { History, Input } from './history.js';
import { checkHistory, type Verdict } from './index.js';
import { allKeys } from './tasks.js';

export function checkShardedHistory(history: History): Verdict {
  for (const keyHistory of historiesByKey(history).values()) {
    const verdict = checkHistory(keyHistory);
    if (!verdict.ok) return verdict;
  }
  const keys = allKeys(history);
  const atomicOperations = history.flatMap((op) =>
    isAtomic(op.input) ? op : keys.flatMap((key) => projectOntoKey(op, key) ?? []),
  );
  return checkHistory(atomicOperations, { revisions: 'per-key' });
}

function isAtomic(input: Input): boolean {
  return input.op === 'scan' ? input.snapshot === true : input.op !== 'deleteRange';
}
