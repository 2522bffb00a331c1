import type { Meter, Span } from './meter.js';
import { FAR, middleOf, type Verdict } from './middle.js';

/** A load is over its limit for so many periods: one finds that out, one chooses a boundary, and one tries it. */
export const PERIODS = 3;
const SAMPLE_MIN = 16;
/** Of all operations. A transaction over two shards costs as much as several within one. */
const CROSSING_MAX = 0.1;

/** The load of one shard, period by period. */
export class ByLoad {
  readonly #meter: Meter;
  readonly #has: (key: string) => boolean;
  #since: number;
  #operations: number;
  #earlier: readonly Span[] = [];

  /** @param has - is this a key of the shard? */
  constructor(meter: Meter, has: (key: string) => boolean, now: number) {
    this.#meter = meter;
    this.#has = has;
    this.#since = now;
    this.#operations = meter.operations;
    meter.take();
  }

  /** When this period began. */
  get since(): number {
    return this.#since;
  }

  /** Ends the period. null: the load is not over the limit, or not for long. */
  judge(now: number, limit: number): Verdict | null {
    const count = this.#meter.operations - this.#operations;
    const isOver = 1_000 * count > limit * (now - this.#since);
    const earlier = this.#earlier;
    const later = this.#meter.take().flatMap((span) => {
      const [least, greatest = least] = [span.least, span.greatest].filter(this.#has); // a transaction may reach into other shards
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

/** A boundary is chosen by one sample, and must part the next one too: any load has a middle in hindsight. */
function verdictOf(earlier: readonly Span[], later: readonly Span[]): Verdict {
  const keys = earlier.flatMap(({ least, greatest }) => [least, greatest]).sort();
  const key = middleOf(keys.map((each) => ({ key: each, weight: 1 })));
  if (key === undefined)
    return {
      why: 'most of the load is on one key, or one range that is scanned. Spread it over several keys; if it is mostly read, read it stale',
    };
  const below = later.filter(({ greatest }) => greatest < key).length / later.length;
  const above = later.filter(({ least }) => least >= key).length / later.length;
  if (1 - below - above > CROSSING_MAX)
    return { why: 'many transactions would need both halves. Give keys that change together one prefix' };
  if (Math.abs(below - above) > 2 * FAR)
    return {
      why: 'the load moves along the keys, so one half would get all of it. Do not begin keys with a time or a counter',
    };
  return { key };
}
