import type { Result } from './run-seed.js';
import { count, SPANS, type Spans } from './spans.js';

/** The minimum number of cross-shard operations of each kind, over all runs. */
const SPANS_MIN = 10;

/** Aggregates the statistics of many runs, and detects runs that did too little to be meaningful. */
export class Summary {
  seeds = 0;
  #events = 0;
  #simulatedMs = 0;
  #realMs = 0;
  #cpuMs = 0;
  readonly #operations: number[] = [];
  readonly #elections: number[] = [];
  readonly #faults: number[] = [];
  readonly #seedMs: number[] = [];
  readonly #spans: Spans = {};
  #slowest = { seed: 0, cpuMs: 0 };

  add({ seed, events, simulatedMs, realMs, cpuMs, operations, elections, faults, spans }: Result): void {
    for (const span of SPANS) count(this.#spans, span, spans[span] ?? 0);
    this.seeds++;
    this.#seedMs.push(cpuMs);
    if (cpuMs > this.#slowest.cpuMs) this.#slowest = { seed, cpuMs };
    this.#events += events;
    this.#simulatedMs += simulatedMs;
    this.#realMs += realMs;
    this.#cpuMs += cpuMs;
    // Runs with cross-shard transactions are shorter, so their cross-shard counts are checked instead.
    if (!spans.loans) this.#operations.push(operations);
    this.#elections.push(elections);
    this.#faults.push(faults);
  }

  /** Describes what the runs did not exercise enough. Empty if their coverage is sufficient. */
  get idle(): string {
    const rare = SPANS.filter((span) => (this.#spans[span] ?? 0) < SPANS_MIN);
    if (rare.length > 0) return `too few cross-shard operations of these kinds: ${rare.join(', ')}`;
    const least = [1_000, 3, 10];
    const [operations = 0, elections = 0, faults = 0] = this.#medians;
    const enough = [operations, elections, faults].every((median, i) => median >= (least[i] ?? 0));
    return enough ? '' : `too little activity: the median run has ${operations} operations, ${elections} elections and ${faults} faults`;
  }

  get #medians(): number[] {
    return [this.#operations, this.#elections, this.#faults].map(medianOf);
  }

  get line(): string {
    const [perSecond, perCore] = [this.#realMs, this.#cpuMs].map((ms) => (value: number): string => {
      return Math.round((value * 1_000) / ms).toLocaleString('en');
    }) as [(value: number) => string, (value: number) => string];
    const [operations, elections, faults] = this.#medians;
    const simulated = `${perSecond(this.#simulatedMs / 1_000)} simulated seconds per second per process`;
    const speed = `${perCore(this.#events)} events per CPU second`;
    const { seed, cpuMs } = this.#slowest;
    const cost = `CPU time per seed: median ${seconds(medianOf(this.#seedMs))}, maximum ${seconds(cpuMs)} (seed ${seed})`;
    const spans = SPANS.map((span) => `${this.#spans[span] ?? 0} ${span}`).join(', ');
    return `${simulated}, ${speed}; ${cost}; median per seed: ${operations} operations (seeds without cross-shard transactions), ${elections} elections, ${faults} faults; cross-shard totals: ${spans}`;
  }
}

function seconds(ms: number): string {
  return `${(ms / 1_000).toFixed(2)} s`;
}

function medianOf(numbers: readonly number[]): number {
  const sorted = [...numbers].sort((a, b) => a - b);
  return sorted[Math.floor(sorted.length / 2)] ?? 0;
}
