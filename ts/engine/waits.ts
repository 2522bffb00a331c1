import type { Clock } from '../base/clock.js';
import { EraftError, type Outcome } from '../base/errors.js';
import { abortError, Call, PendingCalls } from '../client/call.js';

export interface Patience {
  readonly deadline: number;
  readonly signal: AbortSignal | undefined;
  /** The outcome to report if the wait fails: `'unknown'` for proposals, and undefined for queries. */
  readonly outcome: Outcome | undefined;
}

class Wait extends Call {
  readonly #leave: () => Outcome | undefined;

  constructor(deadline: number, reject: (error: unknown) => void, leave: () => Outcome | undefined) {
    super(deadline, reject);
    this.#leave = leave;
  }

  withdraw(): Outcome | undefined {
    return this.#leave();
  }

  timeoutError(outcome: Outcome | undefined): EraftError {
    const why = 'the local state machine did not catch up in time';
    if (outcome === undefined) return new EraftError('ERAFT_READ_TIMEOUT', `the query timed out: ${why}`);
    return new EraftError('ERAFT_TIMEOUT', `the command is committed, but its result is not available: ${why}`);
  }
}

/** Tracks the calls that wait for the local state machine to reach a journal position. */
export class Waits {
  readonly #has: (position: number) => boolean;
  readonly #pending: PendingCalls;
  #waits = new Map<Wait, { readonly position: number; readonly go: () => void }>();
  #ended: ((outcome: Outcome | undefined) => EraftError) | null = null;

  /** @param clock - A clock whose timers keep the process alive. */
  constructor(clock: Clock, has: (position: number) => boolean) {
    this.#has = has;
    this.#pending = new PendingCalls(clock, () => this.#pending.endTurn());
  }

  /** Calls `callback` synchronously once the state machine has applied `position`, and resolves with its result. */
  at<T>(position: number, { deadline, signal, outcome }: Patience, run: () => T): Promise<T> {
    return new Promise((resolve, reject) => {
      if (this.#ended !== null) throw this.#ended(outcome);
      if (signal?.aborted) throw abortError(signal, outcome);
      if (this.#has(position)) return resolve(run());
      const wait: Wait = new Wait(deadline, reject, () => {
        this.#waits.delete(wait);
        return outcome;
      });
      this.#waits.set(wait, { position, go: () => resolve(run()) });
      this.#pending.add(wait, signal);
    });
  }

  /** Resumes the waiters whose position has been applied. */
  release(): void {
    for (const [wait, { position, go }] of this.#waits) {
      if (!this.#has(position)) continue;
      this.#waits.delete(wait);
      this.#pending.settle(wait);
      try {
        go();
      } catch (error) {
        wait.rejectNow(error);
      }
    }
    // Replace the empty Map, because a long-lived Map can keep deleted entries alive (see base/number-map.ts).
    if (this.#waits.size === 0) this.#waits = new Map();
  }

  /** Rejects all current and future waiters. */
  end(error: (outcome: Outcome | undefined) => EraftError): void {
    this.#ended ??= error;
    this.#pending.cancelAll(error);
  }
}
