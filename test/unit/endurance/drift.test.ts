// Tests how the endurance test distinguishes drift, which is sustained growth, from noise.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { MiB } from '../../../ts/base/limits.js';
import { seededRandom } from '../../../ts/base/random.js';
import { detectDrift, type SeriesKind, theilSen } from '../../endurance/drift.js';
import { SEED } from '../../support/seeds.js';

const ROUNDS = 15;

function series(valueAt: (round: number) => number, length = ROUNDS): number[] {
  return Array.from({ length }, (_, round) => valueAt(round));
}

function drifts(kind: SeriesKind, valueAt: (round: number) => number): boolean {
  return detectDrift(kind, series(valueAt)).hasDrifted;
}

test('Theil–Sen finds the slope of a line despite a few outliers', () => {
  const line = series((i) => 100 + 3 * i);
  assert.deepEqual(theilSen(line), { slope: 3, lowerBound: 3 });
  assert.equal(theilSen(line.map((y, i) => (i === 4 ? 10_000 : i === 11 ? -5_000 : y))).slope, 3);
  assert.throws(() => theilSen([1]), RangeError);
});

test('the lower bound of Theil–Sen exceeds the true slope in a few noisy series, but in under 5%', () => {
  const random = seededRandom(SEED);
  const bounds = series(() => theilSen(series((i) => 0.5 * i + 10 * random())).lowerBound, 2_000);
  const fraction = bounds.filter((bound) => bound > 0.5).length / bounds.length;
  assert.ok(fraction > 0 && fraction < 0.05, `${fraction}`);
});

test('steadily growing memory is drift; noisy, falling or briefly spiking memory is not', () => {
  const random = seededRandom(SEED);
  const driftsWithNoise = (mibAt: (round: number) => number) =>
    drifts('memory', (i) => (mibAt(i) + 16 * (random() - 0.5)) * MiB);
  const shapes = [
    (i: number) => 400 + 5 * i,
    () => 400,
    (i: number) => 400 - 5 * i,
    (i: number) => (i === 7 ? 900 : 400),
  ];
  assert.deepEqual(shapes.map(driftsWithNoise), [true, false, false, false]);
});

test('consistent growth of memory is drift only above 5% of the median and above 16 MiB', () => {
  const slow = series((i) => (400 + 1.25 * i) * MiB);
  assert.deepEqual(detectDrift('memory', slow), { hasDrifted: false, median: 408.75 * MiB, growth: 17.5 * MiB });
  assert.ok(drifts('memory', (i) => (400 + 1.5 * i) * MiB));
  assert.ok(!drifts('memory', (i) => (40 + i) * MiB));
  assert.ok(drifts('memory', (i) => (40 + 1.25 * i) * MiB));
});

test('growth above the tolerance is not drift if it is not statistically significant', () => {
  const values = [400, 500, 450, 600, 550].map((mib) => mib * MiB);
  assert.deepEqual(detectDrift('memory', values), { hasDrifted: false, median: 500 * MiB, growth: 175 * MiB });
});

test('disk usage that rises and falls with log compaction is steady; usage that only rises is drift', () => {
  assert.ok(!drifts('disk', (i) => (300 + 64 * (i % 3)) * MiB));
  assert.ok(drifts('disk', (i) => (300 + 20 * i) * MiB));
});

test('rising latency is drift only if it triples and also grows by more than 100 ms', () => {
  const rises = (fromMs: number, toMs: number) =>
    drifts('latency', (i) => fromMs + ((toMs - fromMs) * i) / (ROUNDS - 1));
  assert.deepEqual([rises(20, 110), rises(20, 130)], [false, true]);
  assert.deepEqual([rises(200, 580), rises(200, 620)], [false, true]);
});

test('latency that is high only in the last two rounds is not drift', () => {
  assert.ok(!drifts('latency', (i) => (i < ROUNDS - 2 ? 40 + i : 2_000)));
});

test('a series with fewer than five values is rejected', () => {
  assert.throws(() => detectDrift('memory', [1, 2, 3, 4]), RangeError);
});
