// Measures one case: the rate with benchmark.js, and the latency distribution with our own sampling.
import Benchmark from 'benchmark';
import { type Figures, RATE } from '../runner/scenario.js';
import { distributionOf, sampleAwaited, sampleCalls } from './samples.js';
import type { BenchCase } from './suite.js';

/**
 * Returns figures per unit. For a synchronous case, each sample is the mean of a short run of calls.
 *
 * @param seconds - The total duration, split evenly between benchmark.js and sampling.
 */
export async function measureCase(benchCase: BenchCase, seconds: number): Promise<Figures> {
  const halfSeconds = seconds / 2;
  if ('sample' in benchCase) return toFigures(benchCase, await benchCase.sample(seconds), undefined);
  const rate = await measureRate(benchCase, halfSeconds);
  const samplesNanos =
    'call' in benchCase
      ? sampleCalls(benchCase.call, halfSeconds)
      : await sampleAwaited(benchCase.asyncCall, halfSeconds);
  return toFigures(benchCase, samplesNanos, rate);
}

function toFigures(
  { unitsPerCall }: BenchCase,
  samplesNanos: readonly number[],
  rate: { readonly hertz: number; readonly marginPercent: number } | undefined,
): Figures {
  const { mean, p50, p99 } = distributionOf(samplesNanos);
  const micros = (nanos: number): number => nanos / 1_000 / unitsPerCall;
  return {
    ...(rate && { [RATE]: rate.hertz * unitsPerCall, 'Margin of error, %': rate.marginPercent }),
    'Mean, µs': micros(mean),
    'p50, µs': micros(p50),
    'p99, µs': micros(p99),
  };
}

interface Deferred {
  resolve(): void;
}

function measureRate(
  benchCase: Exclude<BenchCase, { readonly sample: unknown }>,
  seconds: number,
): Promise<{ readonly hertz: number; readonly marginPercent: number }> {
  const deferred = 'asyncCall' in benchCase;
  const body = deferred
    ? (completion: Deferred) => void benchCase.asyncCall().then(() => completion.resolve())
    : benchCase.call;
  return new Promise((resolve, reject) => {
    const benchmark = new Benchmark(benchCase.name, body, {
      async: true,
      defer: deferred,
      maxTime: seconds,
      onComplete: () => {
        const { error } = benchmark as { error?: unknown };
        if (error !== undefined) reject(error);
        else resolve({ hertz: benchmark.hz, marginPercent: benchmark.stats.rme });
      },
    });
    benchmark.run();
  });
}
