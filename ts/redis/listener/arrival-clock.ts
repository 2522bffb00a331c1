// The clock of a node's listeners. Clients use the replies of TIME as unique names, so no two of its readings are equal.
import type { SharedNumber } from '../../base/shared-numbers.js';

/** Leaves room for the offset that a shard adds (native/core/src/store/redis/script_clock.rs). */
const STEP_US = 16;
/** A clock that is this far ahead advances by single microseconds, so that it cannot outrun real time. */
const STEPPED_LEAD_US_MAX = 2_000;
/** A last reading that is this far ahead is dropped, because a wall clock has been set back. */
const LEAD_US_MAX = 1_000_000;

export class ArrivalClock {
  readonly #lastUs: SharedNumber;

  /** @param lastUs - The last reading, which all listener threads share. */
  constructor(lastUs: SharedNumber) {
    this.#lastUs = lastUs;
  }

  /** Returns the next reading, as Unix time in microseconds. */
  read(unixMs: number): number {
    const nowUs = Math.floor(unixMs * 1000);
    return this.#lastUs.update((lastUs) => {
      const leadUs = lastUs - nowUs;
      const nextUs = lastUs + (leadUs > STEPPED_LEAD_US_MAX ? 1 : STEP_US);
      return leadUs > LEAD_US_MAX ? nowUs : Math.max(nowUs, nextUs);
    });
  }
}
