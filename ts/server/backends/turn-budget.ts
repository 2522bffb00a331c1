import { setImmediate } from '../../base/timers.js';

/** Handling this many requests takes about ten milliseconds, which is far below the election timeout. */
export const STEPS_PER_TURN = 128;

/**
 * Limits the work that unauthenticated input causes in one event-loop turn, however many connections send it. A *step*
 * is the handling of at most one request.
 */
export class TurnBudget {
  #steps = 0;
  #isTurnEndScheduled = false;
  /** Not empty only if this turn has no steps left, so `tryStep` cannot overtake the queue. */
  readonly #queue: (() => boolean)[] = [];

  /** Counts one step. Returns false if this turn has none left. */
  tryStep(): boolean {
    this.#scheduleTurnEnd();
    return ++this.#steps <= STEPS_PER_TURN;
  }

  /** Runs `step` in a later turn, in FIFO order. It is not counted if it returns false, for a closed connection. */
  enqueue(step: () => boolean): void {
    this.#scheduleTurnEnd();
    this.#queue.push(step);
  }

  #scheduleTurnEnd(): void {
    if (this.#isTurnEndScheduled) return;
    this.#isTurnEndScheduled = true;
    setImmediate(() => this.#beginTurn());
  }

  #beginTurn(): void {
    this.#isTurnEndScheduled = false;
    this.#steps = 0;
    if (this.#queue.length > 0) this.#scheduleTurnEnd();
    while (this.#queue.length > 0 && this.#steps < STEPS_PER_TURN) {
      const step = this.#queue.shift();
      if (step?.()) this.#steps += 1;
    }
  }
}
