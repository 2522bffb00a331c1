// Counts the writes that the workloads have started and that were acknowledged, and remembers these counts over time.
// They bound what a restore point may contain.
import assert from 'node:assert/strict';

const SAMPLE_INTERVAL_MS = 250;
/** Twenty minutes, which is more than the age of any restore point. */
const SAMPLES_MAX = (20 * 60_000) / SAMPLE_INTERVAL_MS;

interface WriteCount {
  started: number;
  acknowledged: number;
}

/** The Unix times between which a state was captured. */
export interface CaptureInterval {
  readonly startedAtMs: number;
  readonly timeMs: number;
}

export class WriteCounts {
  readonly #current: Record<string, WriteCount> = {};
  readonly #samples: { readonly atMs: number; readonly counts: Record<string, WriteCount> }[] = [
    { atMs: 0, counts: {} },
  ];

  constructor() {
    setInterval(() => {
      this.#samples.push({ atMs: Date.now(), counts: structuredClone(this.#current) });
      if (this.#samples.length > SAMPLES_MAX) this.#samples.shift();
    }, SAMPLE_INTERVAL_MS).unref();
  }

  /** Returns the current counts, which the workload updates. */
  of(name: string): WriteCount {
    this.#current[name] ??= { started: 0, acknowledged: 0 };
    return this.#current[name];
  }

  /** Asserts that a state has all writes that were acknowledged before its capture, and none that started after it. */
  assertPossible(name: string, actual: number, { startedAtMs, timeMs }: CaptureInterval): void {
    const before = this.#samples.findLast(({ atMs }) => atMs < startedAtMs)?.counts;
    const after = this.#samples.find(({ atMs }) => atMs > timeMs)?.counts ?? this.#current;
    assert.ok(before, `the state of ${new Date(timeMs).toISOString()} is older than all samples`);
    const [min, max] = [before[name]?.acknowledged ?? 0, after[name]?.started ?? 0];
    assert.ok(min <= actual && actual <= max, `${name} has ${actual} writes, expected ${min} to ${max}`);
  }
}
