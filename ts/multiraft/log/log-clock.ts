import type { Clock } from '../../base/clock.js';

/** The most that log time may advance from one record to the next. */
export const LOG_TIME_STEP_MS_MAX = 60_000;

/**
 * Computes log time. A record's time is the previous record's time plus the monotonic time since this replica created
 * or received that record, capped at one minute. So log time continues through an election, never decreases, and never
 * runs faster than the replicas' monotonic clocks, unless a test sets `skippedMs`. No wall clock affects it.
 */
export class LogClock {
  /** Added to the time of the next record, without the limit of one step; see `ReplicaHandle.skipLogTime`. */
  skippedMs = 0;
  readonly #clock: Clock;
  /** The reading of `clock` up to which elapsed time has been added to log time. */
  #countedUntil: number;

  constructor(clock: Clock) {
    this.#clock = clock;
    this.#countedUntil = clock.now();
  }

  /** Called when another replica's record has become the end of the log. Earlier time is not counted. */
  start(): void {
    this.#countedUntil = this.#clock.now();
  }

  /** Returns the log time of the next record in whole milliseconds, and advances the clock. */
  next(previousTime: number): number {
    const elapsedMs = this.#elapsedMs();
    const time = previousTime + this.skippedMs + Math.min(elapsedMs, LOG_TIME_STEP_MS_MAX);
    this.#countedUntil += elapsedMs;
    this.skippedMs = 0;
    return time;
  }

  /** Like `next`, but does not advance the clock. */
  peek(previousTime: number): number {
    return previousTime + this.skippedMs + Math.min(this.#elapsedMs(), LOG_TIME_STEP_MS_MAX);
  }

  #elapsedMs(): number {
    return Math.max(0, Math.floor(this.#clock.now() - this.#countedUntil));
  }
}
