import type { Clock } from '../../base/clock.js';

/** The most that log time may advance from one record to the next. */
export const STEP_MS_MAX = 60_000;

/**
 * Computes log time on the leader: the previous record's time plus the time elapsed since this leader's last record,
 * capped at one minute. Log time never decreases, and changes of the wall clock do not affect it.
 */
export class LogClock {
  readonly #clock: Clock;
  #mark: number;

  constructor(clock: Clock) {
    this.#clock = clock;
    this.#mark = clock.now();
  }

  /** Called when this replica becomes leader. Time that elapsed earlier is not counted. */
  start(): void {
    this.#mark = this.#clock.now();
  }

  /** Returns the log time of the next record in whole milliseconds, and advances the clock. */
  next(before: number): number {
    const passed = this.#passed();
    this.#mark += passed;
    return before + Math.min(passed, STEP_MS_MAX);
  }

  /** Like `next`, but does not advance the clock. */
  peek(before: number): number {
    return before + Math.min(this.#passed(), STEP_MS_MAX);
  }

  #passed(): number {
    return Math.max(0, Math.floor(this.#clock.now() - this.#mark));
  }
}
