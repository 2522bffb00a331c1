// Measures several systems in interleaved rounds, so that changes in the machine's speed affect all of them equally.

/** Numeric results by name. A value is undefined if the system does not report that metric. */
export type Metrics<F> = { readonly [N in keyof F]: number | undefined };

export interface Measurable<F> {
  readonly name: string;
  /** Takes one measurement, including its warm-up. */
  measure(): Promise<F>;
}

/** @throws RangeError if `values` is empty. */
export function median(values: readonly number[]): number {
  const sorted = [...values].sort((a, b) => a - b);
  const upper = sorted[sorted.length >> 1];
  const lower = sorted[(sorted.length - 1) >> 1];
  if (upper === undefined || lower === undefined) throw new RangeError('cannot compute the median of an empty list');
  return (lower + upper) / 2;
}

/** Computes the median of each metric independently. */
export function medianPerMetric<F extends Metrics<F>>(measured: readonly F[]): F {
  const names = Object.keys(measured[0] ?? {}) as (keyof F)[];
  const entries = names.map((name) => {
    const values = measured.map((metrics) => metrics[name]).filter((value) => value !== undefined);
    return [name, values.length === 0 ? undefined : median(values)] as const;
  });
  return Object.fromEntries(entries) as F;
}

export interface RoundResults<F> {
  readonly median: F;
  readonly rounds: readonly F[];
}

/**
 * Measures every system once per round, and rotates the order from round to round.
 *
 * @param onMeasured - Called after each measurement, to report progress.
 * @returns The results by system name.
 */
export async function measureInterleaved<F extends Metrics<F>>(
  systems: readonly Measurable<F>[],
  rounds: number,
  onMeasured: (system: string, round: number, metrics: F) => void = () => undefined,
): Promise<Record<string, RoundResults<F>>> {
  const measured = new Map<string, F[]>(systems.map(({ name }) => [name, []]));
  for (let round = 0; round < rounds; round++) {
    for (let offset = 0; offset < systems.length; offset++) {
      const system = systems[(round + offset) % systems.length];
      if (system === undefined) continue;
      const metrics = await system.measure();
      measured.get(system.name)?.push(metrics);
      onMeasured(system.name, round + 1, metrics);
    }
  }
  const results = [...measured].map(([name, list]) => [name, { median: medianPerMetric(list), rounds: list }] as const);
  return Object.fromEntries(results);
}
