import type { Clock } from '../base/clock.js';
import { EraftError, type Outcome } from '../base/errors.js';
import { aborted, Call, PendingCalls } from '../client/call.js';

/** Who waits, and how long. */
export interface Patience {
  readonly deadline: number;
  readonly signal: AbortSignal | undefined;
  /** What it is told when it gives up: 'unknown' for proposals, undefined for questions. */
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

  expired(outcome: Outcome | undefined): EraftError {
    const why = 'the state machine of this replica has not caught up in time';
    if (outcome === undefined) return new EraftError('ERAFT_READ_TIMEOUT', `no answer: ${why}`);
    return new EraftError('ERAFT_TIMEOUT', `the command is committed, but there is no result: ${why}`);
  }
}

/** Calls that wait until the state machine of this replica has come to a position. */
export class Waits {
  readonly #has: (position: number) => boolean;
  readonly #pending: PendingCalls;
  #waits = new Map<Wait, { readonly position: number; readonly go: () => void }>();
  #ended: ((outcome: Outcome | undefined) => EraftError) | null = null;

  /** @param clock - its timers keep the process alive */
  constructor(clock: Clock, has: (position: number) => boolean) {
    this.#has = has;
    this.#pending = new PendingCalls(clock, () => this.#pending.endTurn());
  }

  /** Calls `run` at a moment when the machine is there, and resolves with what it returns. */
  at<T>(position: number, { deadline, signal, outcome }: Patience, run: () => T): Promise<T> {
    return new Promise((resolve, reject) => {
      if (this.#ended !== null) throw this.#ended(outcome);
      if (signal?.aborted) throw aborted(signal, outcome);
      if (this.#has(position)) return resolve(run());
      const wait: Wait = new Wait(deadline, reject, () => {
        this.#waits.delete(wait);
        return outcome;
      });
      this.#waits.set(wait, { position, go: () => resolve(run()) });
      this.#pending.add(wait, signal);
    });
  }

  /** The machine has got on. */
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
    if (this.#waits.size === 0) this.#waits = new Map(); // an old one would keep them alive (base/number-map.ts)
  }

  /** Rejects those that wait, and all that come. */
  end(error: (outcome: Outcome | undefined) => EraftError): void {
    this.#ended ??= error;
    this.#pending.giveUpAll(error);
  }
}
