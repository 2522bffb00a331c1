// Parses the CSV output of redis-benchmark.
import { BenchError } from '../lib/errors.js';

export interface RedisBenchmarkResult {
  readonly opsPerSecond: number;
  readonly p50Ms: number;
  readonly p99Ms: number;
}

/**
 * @param csv - A line of quoted column names, followed by a line of quoted values for a single test.
 * @throws BenchError if a required column is missing or is not a number.
 */
export function parseRedisBenchmark(csv: string): RedisBenchmarkResult {
  const lines = csv
    .split('\n')
    .filter((line) => line.startsWith('"'))
    .map((line) => line.trim().slice(1, -1).split('","'));
  const [names = [], values = []] = lines.slice(-2);
  const column = (name: string): number => {
    const value = Number(values[names.indexOf(name)] ?? Number.NaN);
    if (!Number.isFinite(value)) throw new BenchError(`the output of redis-benchmark has no ${name} value:\n${csv}`);
    return value;
  };
  return { opsPerSecond: column('rps'), p50Ms: column('p50_latency_ms'), p99Ms: column('p99_latency_ms') };
}
