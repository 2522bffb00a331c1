// The clock with which a node's listener threads answer TIME and give scripts their arrival times. Clients use the
// replies of TIME as unique names, so each reading is greater than the last, unless the wall clock is set back by more
// than a second.
import type { SharedNumber } from '../../base/shared-numbers.js';

/**
 * The usual minimum distance between readings. A shard adds less than this to an arrival time, to keep the times of
 * different shards apart. native/core/src/store/redis/script_clock.rs has the same number.
 */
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
