import type { Clock } from '../base/clock.js';
import { EraftError, type Outcome } from '../base/errors.js';
import { abortError, PendingCalls } from '../client/call.js';
import { WaitingCall } from '../client/waiting-call.js';

export interface WaitOptions {
  readonly deadline: number;
  readonly signal: AbortSignal | undefined;
  /**
   * Whether a failed call took effect, as reported in its error: `'unknown'` for proposals, and undefined for queries.
   */
  readonly outcome: Outcome | undefined;
}

/** Tracks the calls that wait until the local state machine has applied a given position of the journal. */
export class ApplyWaiters {
  readonly #hasApplied: (position: number) => boolean;
  /** Enforces the waiters' deadlines and abort signals. */
  readonly #pending: PendingCalls;
  #waiters = new Map<WaitingCall, { readonly position: number; readonly resume: () => void }>();
  /** Set by `rejectAll`. Creates the error for later calls. */
  #createRejection: ((outcome: Outcome | undefined) => EraftError) | null = null;

  /** @param clock - A clock whose timers keep the process alive. */
  constructor(clock: Clock, hasApplied: (position: number) => boolean) {
    this.#hasApplied = hasApplied;
    this.#pending = new PendingCalls(clock);
  }

  /** Calls `callback` synchronously once the state machine has applied `position`, and resolves with its result. */
  whenApplied<T>(position: number, { deadline, signal, outcome }: WaitOptions, callback: () => T): Promise<T> {
    return new Promise((resolve, reject) => {
      if (this.#createRejection !== null) throw this.#createRejection(outcome);
      if (signal?.aborted) throw abortError(signal, outcome);
      if (this.#hasApplied(position)) return resolve(callback());
      const withdraw = (): Outcome | undefined => {
        this.#waiters.delete(waiter);
        return outcome;
      };
      const waiter = new WaitingCall(deadline, reject, withdraw, timeoutError);
      this.#waiters.set(waiter, { position, resume: () => resolve(callback()) });
      this.#pending.add(waiter, signal);
    });
  }

  /** Resumes the waiters whose position has been applied. */
  resumeReady(): void {
    for (const [waiter, { position, resume }] of this.#waiters) {
      if (!this.#hasApplied(position)) continue;
      this.#waiters.delete(waiter);
      // Stop tracking the deadline. `resume` then resolves the promise.
      this.#pending.settle(waiter);
      try {
        resume();
      } catch (error) {
        waiter.rejectNow(error);
      }
    }
    // Replace the empty Map, because a long-lived Map can keep deleted entries alive (see base/number-map.ts).
    if (this.#waiters.size === 0) this.#waiters = new Map();
  }

  /** Rejects all current and future waiters. */
  rejectAll(createError: (outcome: Outcome | undefined) => EraftError): void {
    this.#createRejection ??= createError;
    this.#pending.cancelAll(createError);
  }
}

function timeoutError(outcome: Outcome | undefined): EraftError {
  const reason = 'the local state machine did not catch up in time';
  if (outcome === undefined) return new EraftError('ERAFT_READ_TIMEOUT', `the query timed out: ${reason}`);
  return new EraftError('ERAFT_TIMEOUT', `the command is committed, but its result is not available: ${reason}`);
}
