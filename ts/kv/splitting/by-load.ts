import type { Meter, Span } from './meter.js';
import { FAR, middleOf, type Verdict } from './middle.js';

/**
 * The number of periods for which the load must exceed the limit: one to detect it, one to choose a split key, and one
 * to verify that key.
 */
export const PERIODS = 3;
const SAMPLE_MIN = 16;
/**
 * The largest fraction of operations that may span the split key. A cross-shard transaction costs as much as several
 * single-shard ones.
 */
const CROSSING_MAX = 0.1;

/** Measures one shard's load in periods, and decides whether and where to split it. */
export class ByLoad {
  readonly #meter: Meter;
  readonly #has: (key: string) => boolean;
  #since: number;
  #operations: number;
  #earlier: readonly Span[] = [];

  /** @param containsKey - Returns whether a key belongs to the shard. */
  constructor(meter: Meter, has: (key: string) => boolean, now: number) {
    this.#meter = meter;
    this.#has = has;
    this.#since = now;
    this.#operations = meter.operations;
    meter.take();
  }

  get since(): number {
    return this.#since;
  }

  /**
   * Ends the current period. Returns null if the load is within `limit` operations per second, or has not exceeded it
   * for long enough.
   */
  judge(now: number, limit: number): Verdict | null {
    const count = this.#meter.operations - this.#operations;
    const isOver = 1_000 * count > limit * (now - this.#since);
    const earlier = this.#earlier;
    const later = this.#meter.take().flatMap((span) => {
      // a transaction may include keys of other shards
      const [least, greatest = least] = [span.least, span.greatest].filter(this.#has);
      return least === undefined || greatest === undefined ? [] : { least, greatest };
    });
    this.#since = now;
    this.#operations += count;
    this.#earlier = isOver ? later : [];
    if (!isOver) return null;
    this.#meter.sample(count);
    return Math.min(earlier.length, later.length) < SAMPLE_MIN ? null : verdictOf(earlier, later);
  }
}

/**
 * Chooses a split key from one sample, and verifies that it also divides the next sample evenly. A single sample always
 * has a median, even if the hot range moves.
 */
function verdictOf(earlier: readonly Span[], later: readonly Span[]): Verdict {
  const keys = earlier.flatMap(({ least, greatest }) => [least, greatest]).sort();
  const key = middleOf(keys.map((each) => ({ key: each, weight: 1 })));
  if (key === undefined)
    return {
      why: 'most of the load is on one key or one scanned range. Spread it over several keys, or use stale reads if it is mostly reads',
    };
  const below = later.filter(({ greatest }) => greatest < key).length / later.length;
  const above = later.filter(({ least }) => least >= key).length / later.length;
  if (1 - below - above > CROSSING_MAX)
    return { why: 'many transactions would span both halves. Give keys that change together a common prefix' };
  if (Math.abs(below - above) > 2 * FAR)
    return {
      why: 'the hot range moves through the key space, so one half would receive all of the load. Do not start keys with a timestamp or a counter',
    };
  return { key };
}
