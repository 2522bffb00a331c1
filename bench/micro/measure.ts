// Measures one case: the rate with benchmark.js, and the latency distribution with our own sampling.
import Benchmark from 'benchmark';
import { distributionOf, sampleAwaited, sampleCalls } from './samples.js';
import type { BenchCase, CaseMetrics } from './suite.js';

/** @param seconds - The total duration, split evenly between benchmark.js and sampling. */
export async function measureCase(benchCase: BenchCase, seconds: number): Promise<CaseMetrics> {
  const halfSeconds = seconds / 2;
  if ('sample' in benchCase) return toCaseMetrics(benchCase, await benchCase.sample(seconds), undefined);
  const rate = await measureRate(benchCase, halfSeconds);
  const samplesNanos =
    'call' in benchCase
      ? sampleCalls(benchCase.call, halfSeconds)
      : await sampleAwaited(benchCase.asyncCall, halfSeconds);
  return toCaseMetrics(benchCase, samplesNanos, rate);
}

function toCaseMetrics(
  { unitsPerCall }: BenchCase,
  samplesNanos: readonly number[],
  rate: { readonly hertz: number; readonly marginPercent: number } | undefined,
): CaseMetrics {
  const { mean, p50, p99 } = distributionOf(samplesNanos);
  return {
    perSecond: rate === undefined ? undefined : rate.hertz * unitsPerCall,
    marginPercent: rate?.marginPercent,
    meanNanos: mean / unitsPerCall,
    p50Nanos: p50 / unitsPerCall,
    p99Nanos: p99 / unitsPerCall,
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
