// The clock of one listener. Clients use the replies of TIME as unique names, so no two of its readings are equal.

/** Leaves room for the offset that a shard adds (native/core/src/store/apply/script_clock.rs). */
const STEP_US = 16;
/** A clock that is this far ahead advances by single microseconds, so that it cannot outrun real time. */
const STEPPED_LEAD_US_MAX = 2_000;
/** A last reading that is this far ahead is dropped, because a wall clock has been set back. */
const LEAD_US_MAX = 1_000_000;

export class ArrivalClock {
  #lastUs = 0;

  /** Returns the next reading, as Unix time in microseconds. */
  read(unixMs: number): number {
    const nowUs = Math.floor(unixMs * 1000);
    const leadUs = this.#lastUs - nowUs;
    const nextUs = this.#lastUs + (leadUs > STEPPED_LEAD_US_MAX ? 1 : STEP_US);
    this.#lastUs = leadUs > LEAD_US_MAX ? nowUs : Math.max(nowUs, nextUs);
    return this.#lastUs;
  }
}
