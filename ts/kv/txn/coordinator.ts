// The coordinator's side of cross-shard transactions (see transactions.ts for the steps). The coordinator is the shard
// that executes a transaction in its own log, after it has locked the keys in the other shards (the participants) and
// imported their values. It records each lock until the lock is resolved: the participant has applied the transaction's
// writes and unlocked the keys.
//
// Transactions arrive in batches, each of which is one client write frame. Batches queue up while the keys of earlier
// batches are being locked, and then share one lock attempt.

import { fromLatin1 } from '../../base/bytes.js';
import type { Timer } from '../../base/clock.js';
import { EraftError } from '../../base/errors.js';
import { KeyedMap } from '../../base/keyed-hash.js';
import { LIMITS } from '../../base/limits.js';
import { COMMAND, decodeBatchSummary } from '../../proto/command-batch.js';
import { FRAME, frameBody } from '../../proto/frame.js';
import { BATCH_STATUS } from '../../proto/result-batch.js';
import { copySlice } from '../../proto/table-reader.js';
import { decodeBatchKeys } from '../../proto/txn.js';
import { PendingRequest } from '../pending-request.js';
import { canPropose, type TxnDeps } from './deps.js';
import { LockAttempt, type PreparedLock } from './lock-attempt.js';
import { abortLock, decideStep, resolveAfterDecide, type TxnLock } from './resolve.js';
import { batchStatusOf, encodeStep, type StepResult, stepRequester, stepTimeoutMs, type TxnStep } from './steps.js';

/**
 * How long new batches wait for the current lock attempt before they start a concurrent one. A batch keeps waiting
 * while an earlier batch of its session is in an attempt.
 */
const BATCHING_MS_MAX = 50;
/** The maximum backoff of a batch whose keys could not be locked. */
const RETRY_MS_MAX = 50;
/** How often the queue is checked for batches that are ready for an attempt. */
const QUEUE_POLL_MS = 2;
/** An attempt takes no further batches once their frames total this size. */
const ATTEMPT_BYTES_MAX = LIMITS.batchBytesMax / 8;

interface CrossShardBatch {
  readonly frame: Uint8Array;
  readonly pending: PendingRequest;
  /** Identifies the client, whose batches must be applied in order. Zero if the batch has no session. */
  readonly session: number;
  /** Maps each key to whether its current value is needed. Decoded on the first attempt. */
  keys?: KeyedMap<string, boolean>;
  /** The start time in the batch's lock priority. It stays the same in all attempts. */
  readonly startedAtUnixMs: number;
  /** Infinity until the first attempt. An attempt that ends in a moving lock queue does not count. */
  firstAttemptAt: number;
  nextAttemptAt: number;
  /**
   * The shard whose keys could not be locked. Once it is set, the batch shares an attempt only with batches that have
   * the same `blockingShard`.
   */
  blockingShard?: number;
}

export class Coordinator {
  readonly #deps: TxnDeps;
  #queue: CrossShardBatch[] = [];
  readonly #attempts = new Map<LockAttempt, readonly CrossShardBatch[]>();
  /** The most recent attempt. New batches wait until it finishes or its batching deadline passes. */
  #latestAttempt: { readonly attempt: LockAttempt; readonly batchingDeadline: number } | undefined;
  #timer: Timer | undefined;
  /**
   * The names of resolved locks whose records in this shard are not deleted yet. A *forget step*, a command in this
   * shard's log, deletes one. These steps are proposed together with the next transaction.
   */
  readonly #resolvedLocks = new Set<string>();
  /**
   * The number of locks that are not resolved yet, although their transaction has been proposed. `isIdle` needs this
   * count, because with a slow disk such locks may appear in the applied state only much later.
   */
  #resolvingCount = 0;

  constructor(deps: TxnDeps) {
    this.#deps = deps;
  }

  get isIdle(): boolean {
    return this.#queue.length + this.#attempts.size + this.#resolvingCount + this.#resolvedLocks.size === 0;
  }

  /** Queues a cross-shard batch. `frame` is valid only during the call. */
  enqueue(frame: Uint8Array, pending: PendingRequest): void {
    // `admit` validates the request and charges it to the memory limit for requests that wait for locks. It returns the
    // number of commands, or zero if it has rejected the request.
    if (this.#deps.writes.admit(frame, pending, this.#deps.lockWaitBudget) === 0) return;
    const { session } = decodeBatchSummary(frameBody(frame));
    pending.timeoutReason = 'the transaction timed out while locking keys in other shards';
    this.#queue.push({
      frame: copySlice(frame, 0, frame.length),
      pending,
      session,
      startedAtUnixMs: this.#deps.lockQueue.unixMs(),
      firstAttemptAt: Number.POSITIVE_INFINITY,
      nextAttemptAt: 0,
    });
    this.#processQueue();
  }

  /** Handles a participant's request to abort the lock `name`. Returns false if the lock is about to be used. */
  requestAbort(name: string): boolean {
    return [...this.#attempts.keys()].every((attempt) => attempt.requestAbort(name));
  }

  /** Handles a participant's request to give up the lock `name` for an older request (see lock-queue.ts). */
  wound(name: string): void {
    for (const attempt of [...this.#attempts.keys()]) attempt.wound(name);
  }

  isResolved(name: string): boolean {
    return this.#resolvedLocks.has(name);
  }

  onResolved({ name }: TxnLock): void {
    this.#resolvedLocks.add(name);
  }

  /** Proposes the forget steps, which delete this shard's records of the resolved locks. */
  forgetResolved(): void {
    if (canPropose(this.#deps.replica))
      for (const name of this.#resolvedLocks) this.#proposeStep({ kind: COMMAND.forget, value: fromLatin1(name) });
    this.#resolvedLocks.clear();
  }

  /** Called on loss of leadership. Batches that have not been proposed are routed to the new leader. */
  stop(): void {
    // `fail` takes the shard to blame, which here is this one.
    for (const attempt of [...this.#attempts.keys()]) attempt.fail(this.#deps.replica.groupId);
    this.#processQueue();
  }

  #processQueue(): void {
    const { context, replica } = this.#deps;
    const now = context.clock.now();
    if (!canPropose(replica)) {
      for (const { frame, pending } of this.#queue.splice(0)) context.reroute(frame, pending);
    } else if (now >= (this.#latestAttempt?.batchingDeadline ?? now)) {
      const batches = this.#dequeueReady(now);
      if (batches.length > 0) this.#startAttempt(batches, now);
    }
    this.#scheduleProcessing();
  }

  #scheduleProcessing(): void {
    if (this.#queue.length === 0 || this.#timer !== undefined) return;
    this.#timer = this.#deps.context.clock.after(QUEUE_POLL_MS, () => {
      this.#timer = undefined;
      this.#processQueue();
    });
  }

  /** Removes and returns the batches for the next attempt. The batches of a session stay in order. */
  #dequeueReady(now: number): CrossShardBatch[] {
    const busySessions = new Set([...this.#attempts.values()].flat().map(({ session }) => session));
    const batches: CrossShardBatch[] = [];
    let bytes = 0;
    this.#queue = this.#queue.filter((batch) => {
      if (batch.pending.releaseIfAbandoned()) return false;
      const fits = bytes < ATTEMPT_BYTES_MAX && batch.blockingShard === (batches[0] ?? batch).blockingShard;
      if (!fits || batch.nextAttemptAt > now || (batch.session !== 0 && busySessions.has(batch.session))) {
        busySessions.add(batch.session);
        return true;
      }
      batches.push(batch);
      bytes += batch.frame.length;
      return false;
    });
    return batches;
  }

  #startAttempt(batches: readonly CrossShardBatch[], now: number): void {
    const keys = new KeyedMap<string, boolean>();
    for (const batch of batches) {
      batch.firstAttemptAt = Math.min(batch.firstAttemptAt, now);
      batch.keys ??= decodeBatchKeys(frameBody(batch.frame));
      for (const [key, needsValue] of batch.keys) if (needsValue || !keys.has(key)) keys.set(key, needsValue);
    }
    const finishAttempt = (): void => {
      this.#attempts.delete(attempt);
      if (this.#latestAttempt?.attempt === attempt) this.#latestAttempt = undefined;
      if (this.#queue.length > 0) this.#deps.context.clock.endOfTurn(() => this.#processQueue());
    };
    const oldest = batches.reduce((a, b) => (a.startedAtUnixMs <= b.startedAtUnixMs ? a : b));
    const attempt = new LockAttempt(this.#deps, keys, this.#deps.lockQueue.nextPriority(oldest.startedAtUnixMs), {
      onLocked: (locks) => {
        this.#proposeTransactions(batches, locks);
        finishAttempt();
      },
      // `group` is the shard whose keys could not be locked.
      onFailed: (group, isQueueMoving) => {
        if (isQueueMoving) {
          for (const batch of batches) batch.firstAttemptAt = Number.POSITIVE_INFINITY;
          this.#queue = batches.concat(this.#queue);
        } else this.#requeue(batches, group);
        finishAttempt();
      },
    });
    this.#attempts.set(attempt, batches);
    this.#latestAttempt = { attempt, batchingDeadline: now + BATCHING_MS_MAX };
    attempt.start();
  }

  /**
   * Proposes three things, usually in a single log entry: an *import step* per lock, which copies the values of its
   * keys into this shard; the batches; and a *decide step* per lock, which produces the writes for its participant. It
   * is also safe if only the first few of these commit, because the next leader resolves every imported lock.
   */
  #proposeTransactions(batches: readonly CrossShardBatch[], locks: readonly PreparedLock[]): void {
    const { context, replica } = this.#deps;
    this.forgetResolved();
    for (const lock of locks) {
      // Each shard numbers its writes with its own revisions. A key's revision must grow, so the transaction needs a
      // higher revision than the participant has reached.
      replica.raiseRevision(lock.revision);
      // `number` is the step's numeric argument: the import is valid only if it is appended in this Raft term.
      this.#proposeStep({ kind: COMMAND.import, value: lock.bytes, number: replica.raft.term }, (result) => {
        // The import was not applied, for example because the disk is full. The decide step would fail too, so release
        // the lock now.
        if (result === 'refused') abortLock(context, lock);
      });
    }
    // A batch is blocked if another transaction has locked one of its keys in this shard.
    for (const batch of batches)
      this.#proposeBatch(batch, () => this.#requeue([batch], replica.groupId, /* delayAll */ true));
    for (const lock of locks) {
      this.#resolvingCount++;
      this.#proposeStep(decideStep(lock), (result) =>
        resolveAfterDecide(context, lock, result, (isResolved) => {
          this.#resolvingCount--;
          if (isResolved) this.onResolved(lock);
        }),
      );
    }
  }

  /**
   * Puts batches back at the front of the queue. Those that need keys of `blockingShard` are retried after a delay, and
   * the others immediately. With `delayAll`, all of them are delayed.
   */
  #requeue(batches: readonly CrossShardBatch[], blockingShard: number, delayAll = false): void {
    const { context, replica } = this.#deps;
    const now = context.clock.now();
    const isInBlockingShard = (key: string): boolean =>
      (context.multiRaft.shardMap.shardOf(key)?.group ?? 0) === blockingShard;
    const jitter = context.random();
    const requeued = batches.filter((batch) => {
      if (!delayAll && ![...(batch.keys?.keys() ?? [])].some(isInBlockingShard)) return true;
      const elapsedMs = now - batch.firstAttemptAt;
      batch.blockingShard = blockingShard;
      batch.nextAttemptAt = now + 1 + jitter * Math.min(elapsedMs, RETRY_MS_MAX);
      batch.pending.timeoutReason = lockFailureMessage(blockingShard);
      if (elapsedMs < stepTimeoutMs(context) || !canPropose(replica)) return true;
      this.#giveUp(batch, blockingShard);
      return false;
    });
    this.#queue = requeued.concat(this.#queue);
    this.#scheduleProcessing();
  }

  /**
   * Stops trying to lock the keys of a batch, and proposes it without locks. If it is a retry of an applied batch, the
   * state machine returns the earlier result. If it is new, the state machine rejects it as blocked.
   */
  #giveUp(batch: CrossShardBatch, shard: number): void {
    const { context, replica, writes } = this.#deps;
    const { frame, pending } = batch;
    if (pending.releaseIfAbandoned()) return;
    if (shard === replica.groupId)
      writes.propose(frame, pending); // the result reports which keys are locked
    else
      this.#proposeBatch(batch, () =>
        context.reject(pending, new EraftError('ERAFT_UNAVAILABLE', lockFailureMessage(shard), { shard })),
      );
  }

  /** Proposes a batch. If the state machine rejects it as blocked, calls `onBlocked` instead of responding. */
  #proposeBatch({ frame, pending }: CrossShardBatch, onBlocked: () => void): void {
    if (pending.releaseIfAbandoned()) return;
    pending.timeoutReason = null;
    // Returning true withholds the response from the client.
    pending.interceptReply = (result) => {
      if (batchStatusOf(result) !== BATCH_STATUS.blocked) return false;
      // The batch was not applied, so a later timeout need not report an unknown outcome.
      pending.dispatchState = 'queued';
      onBlocked();
      return true;
    };
    this.#deps.writes.propose(frame, pending);
  }

  /** Appends a step to this replica's log, after all earlier proposals. It is never forwarded to another leader. */
  #proposeStep(step: TxnStep, onResult: (result: StepResult) => void = () => undefined): void {
    const { replica, writes } = this.#deps;
    const pending = new PendingRequest(
      stepRequester(onResult),
      FRAME.write,
      replica.groupId,
      /* requestId */ 0,
      /* deadline */ Number.POSITIVE_INFINITY,
    );
    pending.isTxnStep = true;
    writes.propose(encodeStep(replica.groupId, step), pending);
  }
}

function lockFailureMessage(shard: number): string {
  return `cannot lock keys in shard ${shard}: the shard is unavailable, or the keys are locked by a transaction whose coordinator is unavailable. Run eraft status to find unreachable nodes`;
}
