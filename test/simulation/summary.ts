import { addCount, CROSS_SHARD_KINDS, type CrossShardCounts } from './cross-shard-counts.js';
import { addPairs, type PairCounts } from './overlaps/coverage.js';
import type { RunResult } from './run-seed.js';

/** The minimum number of cross-shard operations of each kind, over all runs. */
const CROSS_SHARD_COUNT_MIN = 10;
/** One seed in this many may have a stall from which no recovery is promised. */
const SEEDS_PER_EXCUSED_STALL = 20;
/** The minimum activity of the median run. */
const MEDIAN_MIN = { operations: 1_000, elections: 3, faults: 10 };

/**
 * Aggregates the statistics of many simulator runs, one per seed, and detects whether they did too little to be
 * meaningful.
 */
export class Summary {
  /** The number of runs added. */
  seeds = 0;
  failures = 0;
  /** The seeds with a stall from which no recovery is promised. */
  readonly excusedSeeds: number[] = [];
  readonly pairs: PairCounts = {};
  /** The number of simulator events that ran, over all runs. */
  #events = 0;
  #simulatedMs = 0;
  #realMs = 0;
  #cpuMs = 0;
  #longOperations = 0;
  // These four arrays have one element per run, except that `#operations` omits some runs (see `add`).
  readonly #operations: number[] = [];
  readonly #elections: number[] = [];
  readonly #faults: number[] = [];
  readonly #cpuMsPerSeed: number[] = [];
  readonly #crossShardCounts: CrossShardCounts = {};
  #slowest = { seed: 0, cpuMs: 0 };

  add(result: RunResult): void {
    const { seed, events, simulatedMs, realMs, cpuMs, operations, elections, faults, crossShardCounts, pairs } = result;
    addPairs(this.pairs, pairs);
    for (const kind of CROSS_SHARD_KINDS) addCount(this.#crossShardCounts, kind, crossShardCounts[kind] ?? 0);
    this.seeds++;
    if (result.violation !== null) this.failures++;
    if (result.hasExcusedStall) this.excusedSeeds.push(seed);
    this.#longOperations += result.longOperations;
    this.#cpuMsPerSeed.push(cpuMs);
    if (cpuMs > this.#slowest.cpuMs) this.#slowest = { seed, cpuMs };
    this.#events += events;
    this.#simulatedMs += simulatedMs;
    this.#realMs += realMs;
    this.#cpuMs += cpuMs;
    // Runs with cross-shard transactions are shorter, so they are left out of the median number of operations and
    // judged by their cross-shard counts instead. Only such runs have `prepares`, the first phase of two-phase commit.
    if (!crossShardCounts.prepares) this.#operations.push(operations);
    this.#elections.push(elections);
    this.#faults.push(faults);
  }

  /** A seed with an excused stall passes, so many of them would hide that a repair has stopped working. */
  get hasTooManyExcusedStalls(): boolean {
    return this.excusedSeeds.length > Math.ceil(this.seeds / SEEDS_PER_EXCUSED_STALL);
  }

  /** Describes what the runs did not exercise enough. Undefined if their coverage is sufficient. */
  get coverageProblem(): string | undefined {
    const rare = CROSS_SHARD_KINDS.filter((kind) => (this.#crossShardCounts[kind] ?? 0) < CROSS_SHARD_COUNT_MIN);
    if (rare.length > 0) return `too few cross-shard operations of these kinds: ${rare.join(', ')}`;
    const [operations = 0, elections = 0, faults = 0] = this.#medians;
    const enough =
      operations >= MEDIAN_MIN.operations && elections >= MEDIAN_MIN.elections && faults >= MEDIAN_MIN.faults;
    return enough
      ? undefined
      : `too little activity: the median run has ${operations} operations, ${elections} elections and ${faults} faults`;
  }

  get #medians(): number[] {
    return [this.#operations, this.#elections, this.#faults].map(medianOf);
  }

  /** The statistics as one line of text. */
  get line(): string {
    const [operations, elections, faults] = this.#medians;
    const simulated = `${perSecond(this.#simulatedMs / 1_000, this.#realMs)} simulated seconds per second per process`;
    const speed = `${perSecond(this.#events, this.#cpuMs)} events and ${((1_000 * this.#longOperations) / this.#cpuMs).toFixed(2)} long operations per CPU second`;
    const { seed, cpuMs } = this.#slowest;
    const cost = `CPU time per seed: mean ${seconds(this.#cpuMs / this.seeds)}, median ${seconds(medianOf(this.#cpuMsPerSeed))}, maximum ${seconds(cpuMs)} (seed ${seed})`;
    const crossShard = CROSS_SHARD_KINDS.map((kind) => `${this.#crossShardCounts[kind] ?? 0} ${kind}`).join(', ');
    return `${simulated}, ${speed}; ${cost}; median per seed: ${operations} operations (seeds without cross-shard transactions), ${elections} elections, ${faults} faults; cross-shard totals: ${crossShard}`;
  }
}

function perSecond(amount: number, elapsedMs: number): string {
  return Math.round((amount * 1_000) / elapsedMs).toLocaleString('en');
}

function seconds(ms: number): string {
  return `${(ms / 1_000).toFixed(2)} s`;
}

function medianOf(numbers: readonly number[]): number {
  const sorted = [...numbers].sort((a, b) => a - b);
  return sorted[Math.floor(sorted.length / 2)] ?? 0;
}
