// Tests how the soak benchmark distinguishes drift (sustained growth of memory, disk usage or latency) from noise, and
// how it measures disk usage. The benchmark divides a long run into periods, and each period adds one value to every
// series.

import assert from 'node:assert/strict';
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { UsageError } from '../../bench/lib/errors.js';
import { main, planOf, seriesOf } from '../../bench/soak/main.js';
import { diskBytesOf, ResourceSampler } from '../../bench/soak/resource-sampler.js';
import { theilSen } from '../../bench/soak/slope.js';
import type { Period } from '../../bench/soak/soak.js';
import { detectDrift, formatAmount, overallVerdict, type SeriesVerdict } from '../../bench/soak/verdict.js';
import { seededRandom } from '../../ts/base/random.js';
import { goldenFile } from '../support/golden.js';
import { goldenErrors } from '../support/messages.js';

const assertGolden = goldenFile(import.meta.url);
const goldenError = goldenErrors(assertGolden);

const MIB = 1024 * 1024;

function series(count: number, valueAt: (i: number) => number): number[] {
  return Array.from({ length: count }, (_, i) => valueAt(i));
}

test('Theil–Sen finds the slope of a line despite a few outliers', () => {
  const line = series(15, (i) => 100 + 3 * i);
  const exact = theilSen(line.map((y, x) => ({ x, y })));
  assert.deepEqual([exact.estimate, exact.low, exact.high], [3, 3, 3]);
  const withOutliers = line.map((y, x) => ({ x, y: x === 4 ? 10_000 : x === 11 ? -5_000 : y }));
  assert.equal(theilSen(withOutliers).estimate, 3);
  assert.throws(() => theilSen([{ x: 0, y: 1 }]), RangeError);
});

test('the Theil–Sen confidence interval contains the true slope in over 90% of noisy runs', () => {
  const random = seededRandom(7);
  let missed = 0;
  for (let run = 0; run < 200; run++) {
    const points = series(20, (i) => 0.5 * i + random() * 10).map((y, x) => ({ x, y }));
    const { low, high } = theilSen(points);
    if (low > 0.5 || high < 0.5) missed += 1;
  }
  assert.ok(missed < 20, `${missed} of 200 missed`);
});

test('steadily growing memory is drift; noisy, falling or briefly spiking memory is not', () => {
  const random = seededRandom(1);
  const noise = (): number => (random() - 0.5) * 20 * MIB;
  const verdictOf = (values: readonly number[]): string => detectDrift({ name: 'x', kind: 'rss', values }).verdict;
  assert.equal(verdictOf(series(15, (i) => (400 + 5 * i) * MIB + noise())), 'drift');
  assert.equal(verdictOf(series(15, () => 400 * MIB + noise())), 'steady');
  assert.equal(verdictOf(series(15, (i) => (400 - 5 * i) * MIB + noise())), 'steady');
  assert.equal(verdictOf(series(15, (i) => (i === 7 ? 900 : 400) * MIB + noise())), 'steady');
});

test('consistent growth below the tolerance is not drift', () => {
  const values = series(15, (i) => (400 + 0.5 * i) * MIB);
  // `slopeLow` is the lower end of the slope's confidence interval. The tolerance is 5% of the median.
  const { verdict, slope, slopeLow, growth, tolerance } = detectDrift({ name: 'x', kind: 'rss', values });
  assert.equal(verdict, 'steady');
  assert.deepEqual([slope, slopeLow, growth], [0.5 * MIB, 0.5 * MIB, 7 * MIB]);
  assert.ok(tolerance > 20 * MIB && tolerance < 21 * MIB);
});

test('disk usage that rises and falls with log compaction is steady; usage that only rises is drift', () => {
  const sawTooth = series(15, (i) => (300 + 64 * (i % 3)) * MIB);
  assert.equal(detectDrift({ name: 'disk', kind: 'disk', values: sawTooth }).verdict, 'steady');
  const filling = series(15, (i) => (300 + 20 * i) * MIB);
  assert.equal(detectDrift({ name: 'disk', kind: 'disk', values: filling }).verdict, 'drift');
});

test('a slow rise in p99 latency is steady, and a fast rise is drift', () => {
  assert.equal(detectDrift({ name: 'p99', kind: 'p99', values: series(10, (i) => 5 + 0.05 * i) }).verdict, 'steady');
  assert.equal(detectDrift({ name: 'p99', kind: 'p99', values: series(10, (i) => 5 + 0.5 * i) }).verdict, 'drift');
});

test('a series with too few points is rated as too short', () => {
  const short = detectDrift({ name: 'x', kind: 'rss', values: [1, 2_000 * MIB, 4_000 * MIB, 6_000 * MIB] });
  assert.equal(short.verdict, 'too short');
  assert.equal(detectDrift({ name: 'x', kind: 'rss', values: [] }).verdict, 'too short');
});

test('in the overall verdict drift takes precedence, and a run that did not sustain its load does not pass', () => {
  const withVerdicts = (...verdicts: SeriesVerdict['verdict'][]): SeriesVerdict[] =>
    verdicts.map((verdict) => ({ ...detectDrift({ name: 'x', kind: 'p99', values: [1, 1, 1, 1, 1] }), verdict }));
  const sustainedLoad = { perSecond: [1_000, 990], targetRate: 1_000, errors: 0 };
  assert.equal(overallVerdict(withVerdicts('steady', 'steady'), sustainedLoad), 'steady');
  assert.equal(overallVerdict(withVerdicts('steady', 'drift'), { ...sustainedLoad, errors: 1 }), 'drift');
  assert.equal(overallVerdict(withVerdicts('steady', 'too short'), sustainedLoad), 'too short');
  assert.equal(overallVerdict(withVerdicts('steady'), { ...sustainedLoad, errors: 1 }), 'load not sustained');
  assert.equal(
    overallVerdict(withVerdicts('steady'), { ...sustainedLoad, perSecond: [1_000, 900] }),
    'load not sustained',
  );
});

test('warm-up periods are excluded from the series', () => {
  // Yields four series: the memory of the replica and of the load generator, disk usage, and p99 latency.
  const period = (n: number, isAfterWarmup: boolean): Period => ({
    ...{ period: n, warm: isAfterWarmup, perSecond: 1, p50Ms: 1, p99Ms: n, errors: 0 },
    ...{ rssBytes: { 'replica 1': n, load: 10 * n }, diskBytes: 100 * n },
  });
  const seriesAfterWarmup = seriesOf([period(1, false), period(2, true), period(3, true)]);
  assert.deepEqual(
    seriesAfterWarmup.map(({ values }) => values),
    [
      [2, 3],
      [20, 30],
      [200, 300],
      [2, 3],
    ],
  );
  assertGolden('names of the series', seriesAfterWarmup.map(({ name }) => name).join('\n'));
});

test('disk usage counts the allocated bytes of all subdirectories', () => {
  const tempDir = mkdtempSync(join(tmpdir(), 'eraft-soak-'));
  try {
    mkdirSync(join(tempDir, 'a/b'), { recursive: true });
    assert.equal(diskBytesOf(tempDir), 0);
    writeFileSync(join(tempDir, 'a/one'), new Uint8Array(100_000).fill(1));
    writeFileSync(join(tempDir, 'a/b/two'), new Uint8Array(100_000).fill(1));
    const bytes = diskBytesOf(tempDir);
    assert.ok(bytes >= 200_000 && bytes < 300_000, `${bytes}`);
    const sampler = new ResourceSampler({ us: process.pid }, tempDir);
    const { rssBytes, diskBytes } = sampler.takeMedians();
    sampler.stop();
    assert.ok((rssBytes.us ?? 0) > 10 * MIB);
    assert.equal(diskBytes, bytes);
  } finally {
    rmSync(tempDir, { recursive: true });
  }
});

test('when a monitored process has exited, the error names it', () => {
  // No process has this id: Linux allows at most 2^22.
  const sampler = new ResourceSampler({ 'replica 2': 2 ** 22 + 1 }, tmpdir());
  sampler.stop();
  assert.throws(() => sampler.takeMedians(), /replica 2\b.*\b4194305\b/);
});

/** Command-line options. `period` is in seconds, `load` in percent of capacity, and `warmup` (if set) in periods. */
const OPTIONS = {
  ...{ minutes: 20, period: 60, load: 70, calibrateSeconds: 20, rate: 0, keys: 100_000, valueBytes: 256 },
  ...{ readPercent: 50, connections: 16 },
};

test('the warm-up defaults to a quarter of the run, and a warm-up or period that is too long is rejected', () => {
  assert.equal(planOf(OPTIONS).warmupPeriods, 5);
  assert.equal(planOf({ ...OPTIONS, minutes: 2, period: 10 }).warmupPeriods, 3);
  assert.equal(planOf({ ...OPTIONS, warmup: 0 }).warmupPeriods, 0);
  assert.throws(
    () => planOf({ ...OPTIONS, warmup: 20 }),
    goldenError('warm-up too long', UsageError, { mentions: [20] }),
  );
  assert.throws(
    () => planOf({ ...OPTIONS, minutes: 1, period: 600 }),
    goldenError('period too long', UsageError, { mentions: ['--minutes'] }),
  );
});

test('invalid options exit with code 2', async () => {
  assert.equal(await main(['--minutes', '0']), 2);
  assert.equal(await main(['--load', '101']), 2);
});

test('amounts are formatted with their unit, and NaN as a dash', () => {
  assert.equal(formatAmount('rss', 300 * MIB), '300.0 MiB');
  assert.equal(formatAmount('p99', 1.234), '1.23 ms');
  assert.equal(formatAmount('disk', Number.NaN), '-');
});
