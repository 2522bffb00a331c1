// Limits the scripts that one user has in flight in one shard. MULTI transactions and expensive reads count as scripts
// here. Their work is charged to the user's fair share only when their results arrive, so without this limit a user
// could start any amount of work at once.
//
// The state machine's cost budget applies to a log entry (native/core/src/store/apply/cost.rs). The limit therefore
// counts *batches*, the scripts that are submitted together and so share an entry. A pipeline of cheap scripts needs
// only a few batches, and is hardly slowed down.

import type { Clock } from '../../base/clock.js';
import { EraftError } from '../../base/errors.js';
import { MiB } from '../../base/limits.js';
import { queueMicrotask } from '../../base/timers.js';
import { type FairShare, SCRIPT_WORK_MAX } from '../../kv/auth/quota.js';
import type { Execution } from '../client/request.js';
import { fairShareThrottle } from './fair-share-throttle.js';
import { RedisError } from './replies.js';

/** The limit for a whole node. It is divided among the listener threads, each of which gets at least one batch. */
const BATCHES_IN_FLIGHT_MAX = 4;
const EXPENSIVE_BATCH_WORK = SCRIPT_WORK_MAX / 2;
/**
 * Each script may still do 64 KiB of work once its entry's budget is used up. This many scripts can thus exceed
 * `SCRIPT_WORK_MAX` by a quarter.
 */
const BATCH_SCRIPTS_MAX = 256;
/** A larger batch would be spread over several entries. */
const BATCH_BYTES_MAX = 1 * MiB;

interface Work {
  readonly work: number;
}

export interface PausableConnection {
  readonly isClosed: boolean;
  /** Starts no command until the returned function is called. Calls `onClose` if the connection closes before that. */
  pause(onClose: () => void): () => void;
}

interface Batch {
  scripts: number;
  bytes: number;
  unfinished: number;
  work: number;
  hasUnknownWork: boolean;
}

class ScriptQueue {
  readonly #fairShare: FairShare;
  readonly #clock: Clock;
  /** In order of arrival. Each function removes itself and returns true, unless its script has to wait longer. */
  readonly #waiting = new Set<() => boolean>();
  #batchesInFlight = 0;
  /** The current limit on `#batchesInFlight`. Each cheap batch raises it by one, and an expensive batch resets it. */
  #window = 1;
  readonly #windowMax: number;
  /** The batch that further scripts may join, until the current synchronous run of code ends. */
  #openBatch: Batch | undefined;
  readonly #mustWait: (fairShare: FairShare) => boolean;

  constructor(fairShare: FairShare, clock: Clock, windowMax: number) {
    this.#windowMax = windowMax;
    this.#fairShare = fairShare;
    this.#mustWait = fairShareThrottle(clock, () => this.#submitWaiting());
    this.#clock = clock;
  }

  /** Submits `execution` now or later. While it waits, `connection` is paused, so that no command overtakes it. */
  run<Result extends Work>(execution: Execution<Result>, connection: PausableConnection): Promise<Result> {
    const result = this.#waiting.size === 0 ? this.#trySubmit(execution) : undefined;
    if (result !== undefined) return result;
    if (connection.isClosed) return Promise.reject(notStartedError());
    return new Promise((resolve, reject) => {
      const proceed = (): boolean => {
        const isLate = this.#clock.now() > execution.deadline;
        const result = isLate ? Promise.reject(notStartedError()) : this.#trySubmit(execution);
        if (result === undefined) return false;
        this.#waiting.delete(proceed);
        resolve(result);
        resume();
        return true;
      };
      const resume = connection.pause(() => {
        this.#waiting.delete(proceed);
        reject(notStartedError());
      });
      this.#waiting.add(proceed);
    });
  }

  #submitWaiting(): void {
    for (const proceed of this.#waiting) if (!proceed()) return;
  }

  /** Returns undefined if `execution` has to wait. `#submitWaiting` is then certain to be called later. */
  #trySubmit<Result extends Work>(execution: Execution<Result>): Promise<Result> | undefined {
    const batch = this.#mustWait(this.#fairShare) ? undefined : this.#batchFor(execution);
    if (batch === undefined) return undefined;
    batch.scripts++;
    batch.unfinished++;
    batch.bytes += execution.bytes;
    const result = execution.submit();
    result.then(
      ({ work }) => {
        batch.work += work;
        this.#onFinished(batch);
      },
      (error) => {
        batch.hasUnknownWork ||= EraftError.is(error) && error.outcome !== 'not-applied';
        this.#onFinished(batch);
      },
    );
    return result;
  }

  #batchFor({ kind, bytes }: Execution<Work>): Batch | undefined {
    const open = kind === 'singleShard' ? this.#openBatch : undefined;
    if (open !== undefined && open.scripts < BATCH_SCRIPTS_MAX && open.bytes + bytes <= BATCH_BYTES_MAX) return open;
    if (this.#batchesInFlight >= this.#window) return undefined;
    this.#batchesInFlight++;
    const batch = { scripts: 0, bytes: 0, unfinished: 0, work: 0, hasUnknownWork: false };
    this.#openBatch = kind === 'singleShard' ? batch : undefined;
    // This runs before any script of the batch can finish.
    queueMicrotask(() => {
      if (this.#openBatch === batch) this.#openBatch = undefined;
    });
    return batch;
  }

  #onFinished(batch: Batch): void {
    if (--batch.unfinished > 0) return;
    this.#batchesInFlight--;
    // A script that has timed out may still run. The quota is not charged, because the cause may be a leader failure.
    if (batch.hasUnknownWork) this.#fairShare.chargeUnknownWork();
    const wasExpensive = batch.hasUnknownWork || batch.work >= EXPENSIVE_BATCH_WORK;
    this.#window = wasExpensive ? 1 : Math.min(this.#window + 1, this.#windowMax);
    this.#submitWaiting();
  }
}

function notStartedError(): RedisError {
  return new RedisError(
    'TRYAGAIN timed out waiting for earlier scripts and transactions of this user; nothing was changed',
  );
}

/** The script queues of all users of a Redis listener. */
export class ScriptQueues {
  readonly #clock: Clock;
  readonly #byUser = new WeakMap<FairShare, Map<string, ScriptQueue>>();
  readonly #windowMax: number;

  constructor(clock: Clock, threadCount = 1) {
    this.#clock = clock;
    this.#windowMax = Math.ceil(BATCHES_IN_FLIGHT_MAX / threadCount);
  }

  /** Cross-shard transactions have their own queue, because they may wait for another shard that is unavailable. */
  get(fairShare: FairShare, { group, kind }: Pick<Execution<Work>, 'group' | 'kind'>): ScriptQueue {
    const name = `${group} ${kind === 'crossShard'}`;
    const queues = this.#byUser.get(fairShare) ?? new Map<string, ScriptQueue>();
    const queue = queues.get(name) ?? new ScriptQueue(fairShare, this.#clock, this.#windowMax);
    this.#byUser.set(fairShare, queues.set(name, queue));
    return queue;
  }
}
