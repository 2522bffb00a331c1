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
  /** The lock's unique id. Like the keys below, it is a Latin-1 string with one character per byte. */
  readonly name: string;
  /** The id of the shard that executes the transaction. */
  readonly coordinator: number;
  /** The smallest locked key. `lastKey` is the largest. */
  readonly firstKey: string;
  readonly lastKey: string;
}

/** Receives false if a step failed. The leader of a shard that still holds the lock then retries later. */
type ResolveCallback = (isResolved: boolean) => void;

/** Builds the command that asks the coordinator for one chunk of the lock's write set. */
export function decideStep({ name }: TxnLock, chunkIndex = 0): TxnStep {
  return { kind: COMMAND.decide, value: fromLatin1(name), number: chunkIndex };
}

/** Fetches and delivers the lock's write set, one chunk at a time, starting at `chunkIndex`. */
export function resolveLock(context: KvContext, lock: TxnLock, onDone: ResolveCallback, chunkIndex = 0): void {
  sendStep(context, lock.coordinator, decideStep(lock, chunkIndex), (result) =>
    resolveAfterDecide(context, lock, result, onDone, chunkIndex),
  );
}

/**
 * Continues to resolve a lock, given the result of the decide step for `chunkIndex`. Delivers that chunk, and then
 * fetches the next one.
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
      // `count` is the number of chunks that follow this one.
      if (isResolved && writeSet.count > 0) resolveLock(context, lock, onDone, chunkIndex + 1);
      else onDone(isResolved);
    });
}

/**
 * Releases a lock without writes. Only valid if the coordinator has not imported the lock (written the locked keys'
 * values into its log), and never will. Failures are ignored.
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
  // `number` carries the coordinator's revision (write sequence number). The participant raises its own revision above
  // it, so that the revision of a key never decreases.
  const step = { kind: COMMAND.resolve, key: firstKey, value: writeSet.bytes, number: writeSet.revision };
  if (participant === undefined) onDone(false);
  else
    sendStep(context, participant.group, step, (result) => {
      // A string means that the step was refused or that its outcome is unknown.
      if (typeof result === 'string') return onDone(false);
      // The end of the shard's key range. Empty means unbounded.
      const end = toLatin1(result.bytes);
      if (end === '' || end > lastKey) onDone(true);
      else deliverWriteSet(context, { firstKey: end, lastKey }, writeSet, onDone);
    });
}
