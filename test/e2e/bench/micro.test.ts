// Tests the calculations and workloads of the microbenchmarks. Samples are in nanoseconds. The last argument of
// `sampleCalls`, `sampleAwaited` and `measureCase` is the duration in seconds.
//
// Needs: Linux
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { frameSuite } from '../../../bench/micro/frame-suite.js';
import { measureCase } from '../../../bench/micro/measure.js';
import { raftSuite } from '../../../bench/micro/raft-suite.js';
import { distributionOf, percentile, sampleAwaited, sampleCalls } from '../../../bench/micro/samples.js';
import { RATE } from '../../../bench/runner/scenario.js';
import { withTempDir } from '../../support/directories.js';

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
  assert.deepEqual(metrics, { 'Mean, µs': 0.2, 'p50, µs': 0.2, 'p99, µs': 0.3 });
});

test('benchmark.js runs the given function, and an exception from it fails the measurement', async () => {
  let calls = 0;
  const call = (): number => calls++;
  const metrics = await measureCase({ name: 'x', unit: 'call', unitsPerCall: 1, call }, 0.1);
  assert.ok((metrics[RATE] ?? 0) > 1_000 && calls > 1_000);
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
