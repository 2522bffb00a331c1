// Paces the reads of the many receivers that one write has woken, by the size of their responses. Started together, they
// would fill the queues that all reads share.
import type { Clock, Timer } from './clock.js';
import { KeyedMap } from './keyed-hash.js';
import { MiB } from './limits.js';

const BYTES_IN_FLIGHT_MAX = 2 * MiB;
const READS_IN_FLIGHT = { min: 2, initial: 4, max: 256 };
/** If no read ends for this long, more are started, so that stalled ones do not hold up the others. */
const STALL_MS = 1_000;
const STALL_FACTOR = 4;

/** Ends a read, with the size of its response if it has one. Further calls do nothing. */
export type EndRead = (responseBytes?: number) => void;

interface FanOut {
  readonly waiting: Set<(end: EndRead) => void>;
  inFlight: number;
  inFlightMax: number;
  stallTimer: Timer | undefined;
}

/** A key identifies the write, or what it has changed. Reads with different keys do not wait for each other. */
export class FanOutPacer<Key extends string | number> {
  readonly #clock: Clock;
  readonly #byKey = new KeyedMap<Key, FanOut>();

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** Calls `start` now, or in a later turn. It must not throw, and must see to it that its argument is called. */
  add(key: Key, start: (end: EndRead) => void): void {
    const fanOut = this.#byKey.get(key) ?? {
      waiting: new Set(),
      inFlight: 0,
      inFlightMax: READS_IN_FLIGHT.initial,
      stallTimer: undefined,
    };
    this.#byKey.set(key, fanOut);
    fanOut.waiting.add(start);
    this.#startWaiting(key, fanOut);
  }

  #startWaiting(key: Key, fanOut: FanOut): void {
    for (const start of fanOut.waiting) {
      if (fanOut.inFlight >= fanOut.inFlightMax) break;
      fanOut.waiting.delete(start);
      start(this.#begin(key, fanOut));
    }
    if (fanOut.waiting.size === 0) return;
    fanOut.stallTimer ??= this.#clock.after(STALL_MS, () => {
      fanOut.stallTimer = undefined;
      fanOut.inFlightMax = STALL_FACTOR * Math.max(fanOut.inFlight, READS_IN_FLIGHT.min);
      this.#startWaiting(key, fanOut);
    });
  }

  #begin(key: Key, fanOut: FanOut): EndRead {
    let hasEnded = false;
    fanOut.inFlight++;
    return (responseBytes) => {
      if (hasEnded) return;
      hasEnded = true;
      fanOut.inFlight--;
      // One small response may be an exception, so the limit at most doubles.
      const fitting = responseBytes === undefined ? fanOut.inFlightMax : BYTES_IN_FLIGHT_MAX / responseBytes;
      const { min, max } = READS_IN_FLIGHT;
      fanOut.inFlightMax = Math.max(min, Math.min(Math.floor(fitting), 2 * fanOut.inFlightMax, max));
      fanOut.stallTimer?.cancel();
      fanOut.stallTimer = undefined;
      if (fanOut.waiting.size > 0) this.#clock.endOfTurn(() => this.#startWaiting(key, fanOut));
      else if (fanOut.inFlight === 0) this.#byKey.delete(key);
    };
  }
}
