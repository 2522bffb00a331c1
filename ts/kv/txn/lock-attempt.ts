// One attempt by a coordinator (the shard that executes a cross-shard transaction) to lock the transaction's keys in
// the other shards, the participants. Each participant returns the values of its locked keys, the read set, which the
// coordinator then imports into its own log. See transactions.ts for all steps.
//
// The attempt queues for its keys in all shards at once, with one priority. If an older request needs a lock that the
// attempt holds, the attempt releases its keys in that shard and queues for them again (see lock-queue.ts).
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

import { fromLatin1 } from '../../base/bytes.js';
import type { Timer } from '../../base/clock.js';
import type { KeyedMap } from '../../base/keyed-hash.js';
import { MiB } from '../../base/limits.js';
import { COMMAND } from '../../proto/command-batch.js';
import { encodeLockRequests } from '../../proto/txn.js';
import { canPropose, type TxnDeps } from './deps.js';
import { type LockPriority, LockRequest } from './lock-queue.js';
import { abortLock, type TxnLock } from './resolve.js';
import { lockWaitMs, readKeySetChunk, type StepOutput, sendStep } from './steps.js';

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
  /** Limits the wait for `lockRequest`. */
  timer?: Timer;
  isLocked: boolean;
  /** True once the locks have been released. A lock that is granted later is released too. */
  isReleased: boolean;
  /** Called once the prepare step that was outstanding at the release has ended. */
  afterPrepare?: () => void;
}

export interface LockAttemptListener {
  /** Called when all keys are locked. The listener must propose the imports before it returns. */
  onLocked(locks: readonly PreparedLock[]): void;
  /**
   * Called after a failed attempt has released its locks. `group` is the shard whose keys could not be locked.
   * `isQueueMoving` is true if the attempt only ran out of time while older transactions took their turns.
   */
  onFailed(group: number, isQueueMoving: boolean): void;
}

export class LockAttempt {
  readonly #deps: TxnDeps;
  readonly #needsValueByKey: KeyedMap<string, boolean>;
  readonly #listener: LockAttemptListener;
  readonly #term: number;
  readonly #priority: LockPriority;
  readonly #shards: ShardKeys[] = [];
  /** The lock names (unique ids) passed to `requestAbort`. A read set that arrives later for one of them is dropped. */
  readonly #abortRequestedLocks = new Set<string>();
  #readSetBytes = 0;
  #isFinished = false;

  /** @param keys - Maps each key to whether the transaction needs its current value. */
  constructor(deps: TxnDeps, keys: KeyedMap<string, boolean>, priority: LockPriority, listener: LockAttemptListener) {
    this.#deps = deps;
    this.#needsValueByKey = keys;
    this.#listener = listener;
    this.#term = deps.replica.raft.term;
    this.#priority = priority;
    for (const key of [...keys.keys()].sort()) {
      // Group 0 means that the key's shard is unknown.
      const group = deps.context.multiRaft.shardMap.shardOf(key)?.group ?? 0;
      const last = this.#shards.at(-1);
      if (last?.group === group) last.keys.push(key);
      else this.#shards.push({ group, keys: [key], locks: [], isLocked: false, isReleased: false });
    }
  }

  start(): void {
    const { context, replica: coordinator } = this.#deps;
    const others = this.#shards.filter(({ group }) => group !== coordinator.groupId);
    const leaderless = others.find(({ group }) => !context.hasLeader(group));
    if (leaderless !== undefined) this.fail(leaderless.group);
    else if (this.#shards.length === 0) this.#finishIfLocked();
    else for (const shardKeys of this.#shards) this.#lockShard(shardKeys);
  }

  /** Handles a participant's request to give up the lock `name` for an older request. Ignores an unknown lock. */
  wound(name: string): void {
    const shardKeys = this.#shards.find(({ locks }) => locks.some((lock) => lock.name === name));
    if (shardKeys !== undefined) this.#relock(shardKeys);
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
  fail(group: number, isQueueMoving = false): void {
    if (this.#isFinished) return;
    this.#isFinished = true;
    this.#releaseLocks(this.#shards);
    this.#listener.onFailed(group, isQueueMoving);
  }

  #lockShard(shardKeys: ShardKeys): void {
    if (this.#isFinished) return;
    if (shardKeys.group === this.#deps.replica.groupId) this.#lockLocalKeys(shardKeys);
    else this.#prepareRemote(shardKeys, shardKeys.keys);
  }

  /** Releases the keys of one shard, and queues for them again. */
  #relock(shardKeys: ShardKeys): void {
    if (shardKeys.isReleased) return;
    const { group, keys } = shardKeys;
    const replacement = { group, keys, locks: [], isLocked: false, isReleased: false };
    this.#shards[this.#shards.indexOf(shardKeys)] = replacement;
    this.#releaseLocks([shardKeys]);
    // A prepare step cannot be withdrawn. If one for further keys is outstanding, its lock would make the new one fail.
    if (shardKeys.isLocked || shardKeys.lockRequest !== undefined) this.#lockShard(replacement);
    else shardKeys.afterPrepare = () => this.#lockShard(replacement);
  }

  #finishIfLocked(): void {
    const { replica, lockQueue } = this.#deps;
    if (!canPropose(replica, this.#term)) this.fail(replica.groupId);
    else if (!this.#isFinished && this.#shards.every(({ isLocked }) => isLocked)) {
      this.#isFinished = true;
      // The listener takes over the participants' locks, so only the coordinator's own keys are released here.
      this.#listener.onLocked(this.#shards.flatMap(({ locks }) => locks.splice(0)));
      for (const { lockRequest } of this.#shards)
        if (lockRequest !== undefined) lockQueue.unblockProposals(lockRequest);
      this.#releaseLocks(this.#shards);
    }
  }

  #lockLocalKeys(shardKeys: ShardKeys): void {
    const { lockQueue, context } = this.#deps;
    const lockRequest = new LockRequest('lock', this.#priority, shardKeys.keys);
    shardKeys.lockRequest = lockRequest;
    lockRequest.onWounded = () => context.clock.endOfTurn(() => this.#relock(shardKeys));
    lockRequest.onGranted = () => {
      shardKeys.timer?.cancel();
      shardKeys.isLocked = true;
      this.#finishIfLocked();
    };
    // `enqueue` returns true if the lock is granted at once.
    if (lockQueue.enqueue(lockRequest)) lockRequest.onGranted();
    else
      shardKeys.timer = context.clock.after(lockWaitMs(context), () =>
        this.fail(shardKeys.group, lockRequest.hasAdvanced),
      );
  }

  /**
   * Sends a prepare step, which asks a participant to lock `keys` and return their read set. One step may lock only the
   * first `readSet.count` keys, in which case further steps lock the remainder.
   */
  #prepareRemote(shardKeys: ShardKeys, keys: readonly string[]): void {
    const { context, replica: coordinator } = this.#deps;
    const [firstKey = ''] = keys;
    const lockRequests = encodeLockRequests(
      keys,
      (key) => this.#readSetBytes < READ_SET_BYTES_MAX && this.#needsValueByKey.get(key) === true,
    );
    const value = Buffer.concat([fromLatin1(this.#priority), lockRequests]);
    // In a prepare command, `value` lists the keys to lock, and `number` is the coordinator's group id.
    sendStep(
      context,
      shardKeys.group,
      { kind: COMMAND.prepare, key: firstKey, value, number: coordinator.groupId },
      (stepResult) => {
        // Undefined if the step failed. Otherwise the lock was granted, and `readSet.name` is its unique id.
        const readSet = readKeySetChunk(stepResult);
        if (readSet === undefined || this.#abortRequestedLocks.has(readSet.name))
          return shardKeys.isReleased
            ? shardKeys.afterPrepare?.()
            : this.fail(shardKeys.group, stepResult === 'queueMoving');
        const lock = {
          ...readSet,
          coordinator: coordinator.groupId,
          firstKey,
          lastKey: keys[readSet.count - 1] ?? firstKey,
        };
        if (shardKeys.isReleased) {
          abortLock(context, lock);
          return shardKeys.afterPrepare?.();
        }
        shardKeys.locks.push(lock);
        this.#readSetBytes += readSet.bytes.length;
        shardKeys.isLocked = readSet.count >= keys.length;
        if (shardKeys.isLocked) this.#finishIfLocked();
        else this.#prepareRemote(shardKeys, keys.slice(readSet.count));
      },
      lockWaitMs(context),
    );
  }

  #releaseLocks(shards: readonly ShardKeys[]): void {
    const { context, lockQueue } = this.#deps;
    for (const shardKeys of shards) {
      shardKeys.isReleased = true;
      shardKeys.timer?.cancel();
      for (const lock of shardKeys.locks.splice(0)) {
        this.#readSetBytes -= lock.bytes.length;
        abortLock(context, lock);
      }
      if (shardKeys.lockRequest !== undefined) lockQueue.remove(shardKeys.lockRequest);
    }
  }
}
