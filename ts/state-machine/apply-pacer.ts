// Divides the commands of the journal into calls of `apply`, and decides when the event loop runs between them.
import type { Clock } from '../base/clock.js';

/** The time that `apply` may take between two yields. */
const SLICE_MS = 10;
/** The longest duration for which a call is sized, however high its fixed cost is. */
const CALL_MS_MAX = 250;
/** A call is sized by the cost of earlier commands. This limit bounds its duration if commands suddenly get slower. */
const CALL_COMMANDS_MAX = 64;

export interface ApplyPacer {
  /** Returns the most commands for the next call. */
  nextCallSize(): number;
  /** Records a call. If it returns a promise, the next call must wait for the promise. */
  afterCall(commandCount: number, elapsedMs: number): Promise<void> | undefined;
}

/** Sizes each call by the duration of the previous one. */
export class TimedApplyPacer implements ApplyPacer {
  readonly #clock: Clock;
  #callSize = 1;
  /**
   * An upper bound on the cost that every call has, such as an fsync. It is the duration of the last call with a single
   * command, or of a shorter call since.
   */
  #fixedMs = 0;
  #msSinceYield = 0;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  nextCallSize(): number {
    return this.#callSize;
  }

  afterCall(commandCount: number, elapsedMs: number): Promise<void> | undefined {
    this.#fixedMs = commandCount === 1 ? elapsedMs : Math.min(this.#fixedMs, elapsedMs);
    // A target below the fixed cost would reduce all calls to one command. Twice that cost leaves half for commands.
    const targetMs = Math.min(Math.max(SLICE_MS, 2 * this.#fixedMs), CALL_MS_MAX);
    // This is infinite if the call took no measurable time, and the size then doubles.
    const fitting = Math.round((commandCount * targetMs) / elapsedMs);
    this.#callSize = Math.max(1, Math.min(fitting, 2 * this.#callSize, CALL_COMMANDS_MAX));
    this.#msSinceYield += elapsedMs;
    if (this.#msSinceYield < SLICE_MS) return undefined;
    this.#msSinceYield = 0;
    return new Promise((resolve) => this.#clock.endOfTurn(resolve));
  }
}
