// A rate sweep: the same workload at several rates, which shows how latency grows with throughput.
import type { BenchPlan, Sweep } from './plan.js';

/** The rates of an automatic sweep, as fractions of the throughput of a closed loop. */
const PEAK_FRACTIONS = [0.1, 0.25, 0.5, 0.7, 0.85, 1];

/** The value of `BenchPlan.rate` that selects a closed loop. */
const CLOSED_LOOP = 0;

/** The rates are rounded to two significant digits. */
function ratesUpTo(peak: number): number[] {
  const rates = PEAK_FRACTIONS.map((fraction) => Math.ceil(Number((peak * fraction).toPrecision(2))));
  return [...new Set(rates)].filter((rate) => rate > 0);
}

/**
 * Measures each step in turn. The sweep ends early at an interrupt, or after a step in which no operation succeeded.
 * Only the first step waits for the warm-up's operations, which could take very long at a low rate.
 */
export async function runSweep<Result extends { readonly operations: number; readonly perSecond: number }>(
  plan: BenchPlan,
  sweep: Sweep,
  measure: (step: BenchPlan) => Promise<Result>,
  interrupt: AbortSignal,
): Promise<Result[]> {
  const first = await measure({ ...plan, rate: sweep === 'auto' ? CLOSED_LOOP : (sweep[0] ?? CLOSED_LOOP) });
  const results = [first];
  for (const rate of sweep === 'auto' ? ratesUpTo(first.perSecond) : sweep.slice(1)) {
    if (interrupt.aborted || results.at(-1)?.operations === 0) break;
    results.push(await measure({ ...plan, rate, warmupOperations: 0 }));
  }
  return results;
}
