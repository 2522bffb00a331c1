// Resolves a lock of a cross-shard transaction (see transactions.ts). Decide steps fetch the transaction's writes, the
// write set, in chunks from its coordinator shard. Resolve steps deliver them to the shards that now have the locked
// keys, which apply them and unlock. Any node may do this, at any time and more than once.
//
// SAFETY: a coordinator deletes its record of a lock only after all the lock's keys are resolved.
// Claim:   `onDone(true)` means that every shard with a key between `firstKey` and `lastKey` has committed every chunk.
// Why:     a shard accepts a resolve step only if it has the key that the step names. It returns the end of its range
//          as of that log entry, and the next resolve step names that end key. So if the shard split before the step,
//          the next step reaches the new shard. If it splits after the step, the new shard inherits the applied writes.
// Tested:  test/scenarios/shards/transactions.test.ts

import { fromLatin1, toLatin1 } from '../../base/bytes.js';
import { COMMAND } from '../../proto/command-batch.js';
import { emptyWriteSet } from '../../proto/txn.js';
import type { KvContext } from '../context.js';
import { readKeySetChunk, type StepOutput, type StepResult, sendStep, type TxnStep } from './steps.js';

export interface TxnLock {
  /** The lock's unique id, as a Latin-1 string. */
  readonly name: string;
  /** The id of the shard that executes the transaction. */
  readonly coordinator: number;
  /** The smallest locked key. `lastKey` is the largest. */
  readonly firstKey: string;
  readonly lastKey: string;
}

/** Receives false if a step failed. A leader that still has the lock then retries later. */
type ResolveCallback = (isResolved: boolean) => void;

export function decideStep({ name }: TxnLock, chunkIndex = 0): TxnStep {
  return { kind: COMMAND.decide, value: fromLatin1(name), number: chunkIndex };
}

export function resolveLock(context: KvContext, lock: TxnLock, onDone: ResolveCallback, chunkIndex = 0): void {
  sendStep(context, lock.coordinator, decideStep(lock, chunkIndex), (result) =>
    resolveAfterDecide(context, lock, result, onDone, chunkIndex),
  );
}

/**
 * Continues to resolve a lock, given the result of a decide step. `writeSet.count` is the number of chunks that follow.
 */
export function resolveAfterDecide(
  context: KvContext,
  lock: TxnLock,
  result: StepResult,
  onDone: ResolveCallback,
  chunkIndex = 0,
): void {
  const writeSet = readKeySetChunk(result);
  if (writeSet === undefined) onDone(false);
  else
    deliverWriteSet(context, lock, writeSet, (isResolved) => {
      if (isResolved && writeSet.count > 0) resolveLock(context, lock, onDone, chunkIndex + 1);
      else onDone(isResolved);
    });
}

/**
 * Releases a lock without writes. Only valid if the coordinator has not imported the lock (written the locked keys'
 * values into its log), and never will.
 */
export function abortLock(context: KvContext, lock: TxnLock): void {
  deliverWriteSet(context, lock, { revision: 0, bytes: emptyWriteSet(lock.name) }, () => undefined);
}

function deliverWriteSet(
  context: KvContext,
  { firstKey, lastKey }: Pick<TxnLock, 'firstKey' | 'lastKey'>,
  writeSet: StepOutput,
  onDone: ResolveCallback,
): void {
  const participant = context.multiRaft.shardMap.shardOf(firstKey);
  // `number` carries the coordinator's revision (write sequence number), above which the shard's revisions continue.
  const step = { kind: COMMAND.resolve, key: firstKey, value: writeSet.bytes, number: writeSet.revision };
  if (participant === undefined) onDone(false);
  else
    sendStep(context, participant.group, step, (result) => {
      if (typeof result === 'string') return onDone(false);
      // The end of the shard's key range. Empty means unbounded.
      const end = toLatin1(result.bytes);
      if (end === '' || end > lastKey) onDone(true);
      else deliverWriteSet(context, { firstKey: end, lastKey }, writeSet, onDone);
    });
}
