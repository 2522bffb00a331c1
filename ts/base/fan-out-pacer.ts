// One write can wake many watchers or blocked Redis clients, each of which then reads. This paces those reads by the
// size of their responses. Started together, they would fill the queues that all reads share.
import type { Clock, Timer } from './clock.js';
import { KeyedMap } from './keyed-hash.js';
import { MiB } from './limits.js';

const BYTES_IN_FLIGHT_MAX = 2 * MiB;
const READS_IN_FLIGHT = { min: 2, initial: 4, max: 256 };
/** If no read ends for this long, those in flight stop counting, so that they do not hold up the others. */
const STALL_MS = 1_000;
/** After a stall, the limit on reads in flight grows by this factor, because the next reads may stall as well. */
const STALL_FACTOR = 4;

/** Ends a read, with the size of its response if it has one. Further calls do nothing. */
export type EndRead = (responseBytes?: number) => void;

interface FanOut {
  readonly waiting: Set<(end: EndRead) => void>;
  readonly inFlight: Set<EndRead>;
  inFlightMax: number;
  stallTimer: Timer | undefined;
}

/** A key is a change-log position or a Redis key. Reads with different keys do not wait for each other. */
export class FanOutPacer<Key extends string | number> {
  readonly #clock: Clock;
  readonly #byKey = new KeyedMap<Key, FanOut>();

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** Calls `start` now, or in a later turn. `start` must not throw, and its argument must be called eventually. */
  add(key: Key, start: (end: EndRead) => void): void {
    const fanOut = this.#byKey.get(key) ?? {
      waiting: new Set(),
      inFlight: new Set(),
      inFlightMax: READS_IN_FLIGHT.initial,
      stallTimer: undefined,
    };
    this.#byKey.set(key, fanOut);
    fanOut.waiting.add(start);
    this.#startWaiting(key, fanOut);
  }

  #startWaiting(key: Key, fanOut: FanOut): void {
    for (const start of fanOut.waiting) {
      if (fanOut.inFlight.size >= fanOut.inFlightMax) break;
      fanOut.waiting.delete(start);
      start(this.#begin(key, fanOut));
    }
    if (fanOut.waiting.size === 0) return;
    fanOut.stallTimer ??= this.#clock.after(STALL_MS, () => {
      fanOut.stallTimer = undefined;
      if (fanOut.waiting.size === 0) return;
      fanOut.inFlight.clear();
      fanOut.inFlightMax = Math.min(STALL_FACTOR * fanOut.inFlightMax, READS_IN_FLIGHT.max);
      this.#startWaiting(key, fanOut);
    });
  }

  #begin(key: Key, fanOut: FanOut): EndRead {
    let hasEnded = false;
    const end: EndRead = (responseBytes) => {
      if (hasEnded) return;
      hasEnded = true;
      fanOut.inFlight.delete(end);
      // One small response may be an outlier, so the limit at most doubles.
      const fitting = responseBytes === undefined ? fanOut.inFlightMax : BYTES_IN_FLIGHT_MAX / responseBytes;
      const { min, max } = READS_IN_FLIGHT;
      fanOut.inFlightMax = Math.max(min, Math.min(Math.floor(fitting), 2 * fanOut.inFlightMax, max));
      fanOut.stallTimer?.cancel();
      fanOut.stallTimer = undefined;
      if (fanOut.waiting.size > 0) this.#clock.endOfTurn(() => this.#startWaiting(key, fanOut));
      else if (fanOut.inFlight.size === 0 && this.#byKey.get(key) === fanOut) this.#byKey.delete(key);
    };
    fanOut.inFlight.add(end);
    return end;
  }
}
