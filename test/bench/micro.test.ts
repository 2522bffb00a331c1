// Tests the calculations and workloads of the microbenchmarks: percentiles, sampling and parsing of the WAL benchmark's
// output. Samples are in nanoseconds. The last argument of `sampleCalls`, `sampleAwaited` and `measureCase` is the
// duration in seconds.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { BenchError } from '../../bench/lib/errors.js';
import { frameSuite } from '../../bench/micro/frame-suite.js';
import { buildLogRow, parseAppends } from '../../bench/micro/log-append.js';
import { measureCase } from '../../bench/micro/measure.js';
import { raftSuite } from '../../bench/micro/raft-suite.js';
import { distributionOf, percentile, sampleAwaited, sampleCalls } from '../../bench/micro/samples.js';
import { withTempDir } from '../support/directories.js';
import { goldenFile } from '../support/golden.js';
import { goldenErrors } from '../support/messages.js';

// Checks an error's class, and compares its message with a named section of micro.golden.
const goldenError = goldenErrors(goldenFile(import.meta.url));

test('percentiles use the nearest-rank method', () => {
  const hundred = Array.from({ length: 100 }, (_, i) => i + 1);
  assert.equal(percentile(hundred, 0.5), 50);
  assert.equal(percentile(hundred, 0.99), 99);
  assert.equal(percentile(hundred, 1), 100);
  assert.equal(percentile(hundred, 0), 1);
  assert.equal(percentile([7], 0.99), 7);
  assert.throws(() => percentile([], 0.5), RangeError);
});

test('p99 shows outliers that the mean hides', () => {
  const values = [...Array.from({ length: 98 }, () => 1), 500, 500];
  const { mean, p50, p99 } = distributionOf(values);
  assert.ok(mean > 10 && mean < 11);
  assert.deepEqual([p50, p99], [1, 500]);
});

test('a sample is the time of one call, even when several calls are timed together', () => {
  let calls = 0;
  const values = sampleCalls(() => {
    calls += 1;
  }, 0.02);
  assert.ok(values.length > 10 && calls > values.length);
  assert.ok(distributionOf(values).p50 < 10_000);
});

test('each awaited call yields its own sample', async () => {
  let calls = 0;
  const values = await sampleAwaited(async () => {
    calls += 1;
  }, 0.01);
  assert.equal(values.length, calls);
});

test('times are reported per unit when one call processes several units', async () => {
  const sample = async (): Promise<number[]> => [1_000, 2_000, 3_000];
  const metrics = await measureCase({ name: 'x', unit: 'command', unitsPerCall: 10, sample }, 1);
  assert.deepEqual(metrics, {
    perSecond: undefined,
    marginPercent: undefined,
    meanNanos: 200,
    p50Nanos: 200,
    p99Nanos: 300,
  });
});

test('benchmark.js runs the given function, and an exception from it fails the measurement', async () => {
  let calls = 0;
  const call = (): number => calls++;
  const metrics = await measureCase({ name: 'x', unit: 'call', unitsPerCall: 1, call }, 0.1);
  assert.ok((metrics.perSecond ?? 0) > 1_000 && calls > 1_000);
  const failing = (): never => {
    throw new Error('broken work');
  };
  await assert.rejects(measureCase({ name: 'x', unit: 'call', unitsPerCall: 1, call: failing }, 0.1), /broken work/);
});

test('each Raft core workload returns a nonzero result and can be repeated', async () => {
  // This suite writes no files, so it needs no directory.
  const { cases } = await raftSuite.open('');
  for (const benchCase of cases) {
    assert.ok('call' in benchCase);
    const first = benchCase.call();
    for (let i = 0; i < 10_000; i++) benchCase.call();
    assert.notEqual(first, 0, benchCase.name);
  }
});

/**
 * Returns one line of the WAL benchmark's output. The system `log` is eraft's WAL, `log-sequential` is the WAL with one
 * record in flight at a time, and `bare` is the baseline: a plain loop that writes and syncs.
 */
const line = (system: string, operations: number, p50: number): string =>
  JSON.stringify({ round: 1, system, operations, seconds: 0.5, p50Micros: p50, p99Micros: 2 * p50 });

test('the WAL and the baseline write loop are compared by their medians', () => {
  const round1 = [line('bare', 100, 10), line('log', 90, 11), line('log-sequential', 50, 20)];
  const round2 = [line('bare', 300, 30), line('log', 10, 99), line('log-sequential', 50, 20)];
  const round3 = [line('bare', 200, 20), line('log', 180, 12), line('log-sequential', 50, 20)];
  // `cached` means that writes go through the page cache. `ratio` is the throughput of `log` divided by that of `bare`.
  const row = buildLogRow('cached', 4_096, `${[...round1, ...round2, ...round3].join('\n')}\n`);
  assert.deepEqual(row, {
    suite: 'log',
    mode: 'cached',
    recordBytes: 4_096,
    bare: { perSecond: 400, p50Micros: 20, p99Micros: 40 },
    log: { perSecond: 180, p50Micros: 12, p99Micros: 24 },
    logSequential: { perSecond: 100, p50Micros: 20, p99Micros: 40 },
    ratio: 0.45,
  });
});

test('malformed or incomplete output of the WAL benchmark is rejected', () => {
  assert.throws(() => parseAppends('no such disk\n'), /"no such disk"/);
  assert.throws(() => parseAppends(line('bare', 0, 1)), goldenError('row without appends', BenchError));
  assert.throws(
    () => buildLogRow('direct', 4_096, [line('bare', 1, 1), line('log', 1, 1)].join('\n')),
    /bare-fdatasync/,
  );
});

test('each frame workload succeeds, also when it is run a second time', () =>
  withTempDir(async (tempDir) => {
    const { cases, close } = await frameSuite.open(tempDir);
    try {
      for (const benchCase of [...cases, ...cases])
        assert.ok('call' in benchCase && Number(benchCase.call()) > 0, benchCase.name);
    } finally {
      await close();
    }
  }));
