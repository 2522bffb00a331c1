/** Handling this many requests takes about ten milliseconds, which is far below the election timeout. */
export const STEPS_PER_TURN = 128;

/**
 * Limits the work that pipelined input causes in one event-loop turn, over all connections of an HTTP backend. One
 * socket read can deliver thousands of requests, and they need no token. A *step* is the parsing of at most one request.
 */
export class TurnBudget {
  #turn = 0;
  #steps = 0;
  #isTurnEndScheduled = false;
  #deferred: (() => void)[] = [];

  /** A number that changes at the end of this turn. */
  get turn(): number {
    this.#scheduleTurnEnd();
    return this.#turn;
  }

  /** Counts one step. Returns false if this turn has none left. */
  tryStep(): boolean {
    this.#scheduleTurnEnd();
    return ++this.#steps <= STEPS_PER_TURN;
  }

  /** Runs `work` at the end of this turn, after the other connections were served. */
  defer(work: () => void): void {
    this.#scheduleTurnEnd();
    this.#deferred.push(work);
  }

  #scheduleTurnEnd(): void {
    if (this.#isTurnEndScheduled) return;
    this.#isTurnEndScheduled = true;
    setImmediate(() => {
      this.#isTurnEndScheduled = false;
      this.#turn += 1;
      this.#steps = 0;
      for (const work of this.#deferred.splice(0)) work();
    });
  }
}
