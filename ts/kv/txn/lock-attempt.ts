// One attempt by a coordinator (the shard that executes a cross-shard transaction) to lock the transaction's keys in
// the other shards, the participants. Each participant returns the values of its locked keys, the read set, which the
// coordinator then imports into its own log. See transactions.ts for all steps.
//
// The attempt try-locks all participants in parallel. On a conflict it releases the locks on all higher keys, blocks on
// the conflicting participant, and then try-locks the remainder again. A coordinator blocks only while it holds lower
// keys, so the waits-for graph has no cycle.
//
// SAFETY: a participant whose lock has been held for too long asks the coordinator for the outcome, with a decide step.
// If the lock's read set has not been imported, that step aborts the lock. The read set must not be imported
// afterwards.
// Claim:   in the coordinator's log, no import takes effect after a decide step for the same lock.
// Why:     only this attempt receives the read set, and imports it only in the term in which the attempt began. A
//          decide step from an earlier term was proposed before this attempt began, so it cannot be for this lock. A
//          decide step in this term goes through `requestAbort`, which either rejects the step or causes the read set
//          to be dropped.
// Tested:  test/scenarios/shards/transactions.test.ts

import type { Timer } from '../../base/clock.js';
import type { KeyedMap } from '../../base/keyed-hash.js';
import { MiB } from '../../base/limits.js';
import { COMMAND } from '../../proto/command-batch.js';
import { encodeLockRequests, PREPARE_MODE } from '../../proto/txn.js';
import { canPropose, type TxnDeps } from './deps.js';
import { LockRequest } from './lock-queue.js';
import { abortLock, type TxnLock } from './resolve.js';
import { lockWaitMs, readKeySetChunk, type StepOutput, sendStep, stepTimeoutMs } from './steps.js';

/**
 * Once the read sets total this size, further keys are locked without returning their values. Commands that need those
 * values are not executed.
 */
const READ_SET_BYTES_MAX = 32 * MiB;

/** A lock that a participant has granted. `bytes` is its encoded read set. */
export type PreparedLock = TxnLock & StepOutput;

/** The transaction's keys in one shard. */
interface ShardKeys {
  readonly group: number;
  readonly keys: string[];
  readonly locks: PreparedLock[];
  /**
   * Set only for the coordinator's own keys: their place in its local lock queue. It stops other transactions from
   * locking them during the attempt.
   */
  lockRequest?: LockRequest;
  isLocked: boolean;
}

export interface LockAttemptListener {
  /** Called when all keys are locked. The listener must propose the imports before it returns. */
  onLocked(locks: readonly PreparedLock[]): void;
  /** Called after a failed attempt has released its locks. `group` is the shard whose keys could not be locked. */
  onFailed(group: number): void;
}

export class LockAttempt {
  readonly #deps: TxnDeps;
  readonly #needsValueByKey: KeyedMap<string, boolean>;
  readonly #listener: LockAttemptListener;
  readonly #term: number;
  readonly #shards: ShardKeys[] = [];
  /** The lock names (unique ids) passed to `requestAbort`. A read set that arrives later for one of them is dropped. */
  readonly #abortRequestedLocks = new Set<string>();
  #readSetBytes = 0;
  #timer: Timer | undefined;
  #isFinished = false;

  /** @param keys - Maps each key to whether the transaction needs its current value. */
  constructor(deps: TxnDeps, keys: KeyedMap<string, boolean>, listener: LockAttemptListener) {
    this.#deps = deps;
    this.#needsValueByKey = keys;
    this.#listener = listener;
    this.#term = deps.replica.raft.term;
    for (const key of [...keys.keys()].sort()) {
      // Group 0 means that the key's shard is unknown.
      const group = deps.context.multiRaft.shardMap.shardOf(key)?.group ?? 0;
      const last = this.#shards.at(-1);
      if (last?.group === group) last.keys.push(key);
      else this.#shards.push({ group, keys: [key], locks: [], isLocked: false });
    }
  }

  start(): void {
    const { context, replica: coordinator } = this.#deps;
    const others = this.#shards.filter(({ group }) => group !== coordinator.groupId);
    const leaderless = others.find(({ group }) => !context.hasLeader(group));
    if (leaderless !== undefined) this.fail(leaderless.group);
    else this.#lockRemaining();
  }

  #lockRemaining(): void {
    const remaining = this.#shards.filter(({ isLocked }) => !isLocked);
    // With at most one remote shard left, there is nothing to run in parallel.
    if (remaining.filter(({ group }) => group !== this.#deps.replica.groupId).length > 1)
      this.#tryLockInParallel(remaining);
    else this.#lockNextBlocking();
  }

  /**
   * Handles a participant's request to abort the lock `name`. Returns true if the abort may proceed, and false if this
   * attempt holds the lock and is about to use it.
   */
  requestAbort(name: string): boolean {
    this.#abortRequestedLocks.add(name);
    return !this.#shards.some(({ locks }) => locks.some((lock) => lock.name === name));
  }

  /** Ends the attempt and releases its locks. `group` is the shard whose keys could not be locked. */
  fail(group: number): void {
    if (this.#isFinished) return;
    this.#isFinished = true;
    this.#releaseLocks(this.#shards);
    this.#listener.onFailed(group);
  }

  #tryLockInParallel(remaining: readonly ShardKeys[]): void {
    const { context } = this.#deps;
    const deadline = context.clock.now() + stepTimeoutMs(context);
    let pendingCount = remaining.length;
    const onResponse = (shardKeys: ShardKeys): void => {
      if (!shardKeys.isLocked && context.clock.now() >= deadline) this.fail(shardKeys.group);
      else if (--pendingCount === 0) {
        const firstUnlocked = this.#shards.findIndex(({ isLocked }) => !isLocked);
        if (firstUnlocked >= 0) this.#releaseLocks(this.#shards.slice(firstUnlocked));
        this.#lockNextBlocking();
      }
    };
    for (const shardKeys of remaining) this.#lockShard(shardKeys, PREPARE_MODE.tryLock, () => onResponse(shardKeys));
  }

  /** Waits for the lock on the lowest shard that is not locked yet, or finishes the attempt if all are locked. */
  #lockNextBlocking(): void {
    const { replica } = this.#deps;
    const next = this.#shards.find(({ isLocked }) => !isLocked);
    if (!canPropose(replica, this.#term)) this.fail(replica.groupId);
    else if (next !== undefined)
      this.#lockShard(next, PREPARE_MODE.wait, () => (next.isLocked ? this.#lockRemaining() : this.fail(next.group)));
    else {
      this.#isFinished = true;
      // The listener takes over the participants' locks, so only the coordinator's own keys are released here.
      this.#listener.onLocked(this.#shards.flatMap(({ locks }) => locks.splice(0)));
      this.#releaseLocks(this.#shards);
    }
  }

  /**
   * Calls `onDone` on both success and failure; `shardKeys.isLocked` is then true only on success. `lockMode` is a
   * `PREPARE_MODE`.
   */
  #lockShard(shardKeys: ShardKeys, lockMode: number, onDone: () => void): void {
    if (shardKeys.group === this.#deps.replica.groupId) this.#lockLocalKeys(shardKeys, lockMode, onDone);
    else this.#prepareRemote(shardKeys, shardKeys.keys, lockMode, onDone);
  }

  #lockLocalKeys(shardKeys: ShardKeys, lockMode: number, onDone: () => void): void {
    const { lockQueue, context } = this.#deps;
    shardKeys.lockRequest = new LockRequest(/* isExclusive */ true, shardKeys.keys);
    // `enqueue` returns true if the lock is granted at once.
    shardKeys.isLocked = lockQueue.enqueue(shardKeys.lockRequest);
    if (shardKeys.isLocked || lockMode === PREPARE_MODE.tryLock) {
      onDone();
      return;
    }
    this.#timer = context.clock.after(lockWaitMs(context), onDone);
    shardKeys.lockRequest.onGranted = () => {
      this.#timer?.cancel();
      shardKeys.isLocked = true;
      onDone();
    };
  }

  /**
   * Sends a prepare step, which asks a participant to lock `keys` and return their read set. One step may lock only the
   * first `readSet.count` keys, in which case further steps lock the remainder.
   */
  #prepareRemote(shardKeys: ShardKeys, keys: readonly string[], lockMode: number, onDone: () => void): void {
    const { context, replica: coordinator } = this.#deps;
    const [firstKey = ''] = keys;
    const value = encodeLockRequests(
      keys,
      (key) => this.#readSetBytes < READ_SET_BYTES_MAX && this.#needsValueByKey.get(key) === true,
    );
    // In a prepare command, `value` lists the keys to lock, and `number` is the coordinator's group id.
    sendStep(
      context,
      shardKeys.group,
      { kind: COMMAND.prepare, flags: lockMode, key: firstKey, value, number: coordinator.groupId },
      (stepResult) => {
        // Undefined if the step failed. Otherwise the lock was granted, and `readSet.name` is its unique id.
        const readSet = readKeySetChunk(stepResult);
        if (readSet === undefined || this.#abortRequestedLocks.has(readSet.name))
          return this.#isFinished ? undefined : onDone();
        const lock = {
          ...readSet,
          coordinator: coordinator.groupId,
          firstKey,
          lastKey: keys[readSet.count - 1] ?? firstKey,
        };
        if (this.#isFinished) return abortLock(context, lock);
        shardKeys.locks.push(lock);
        this.#readSetBytes += readSet.bytes.length;
        shardKeys.isLocked = readSet.count >= keys.length;
        if (shardKeys.isLocked) onDone();
        else this.#prepareRemote(shardKeys, keys.slice(readSet.count), PREPARE_MODE.continuation, onDone);
      },
      lockMode === PREPARE_MODE.wait ? lockWaitMs(context) : stepTimeoutMs(context),
    );
  }

  #releaseLocks(shards: readonly ShardKeys[]): void {
    const { context, lockQueue } = this.#deps;
    this.#timer?.cancel();
    for (const shardKeys of shards) {
      shardKeys.isLocked = false;
      for (const lock of shardKeys.locks.splice(0)) {
        this.#readSetBytes -= lock.bytes.length;
        abortLock(context, lock);
      }
      if (shardKeys.lockRequest !== undefined) lockQueue.remove(shardKeys.lockRequest);
    }
  }
}
