// Tests the parts of the `bench:embedded` benchmark that run without the stores it compares eraft with, such as LMDB
// and RocksDB. `eraft-3` is a three-node cluster, and a turn is one iteration of the event loop.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setTimeout as delay } from 'node:timers/promises';
import { Batcher } from '../../bench/embedded/batcher.js';
import { EmbeddedLoad } from '../../bench/embedded/load.js';
import { main } from '../../bench/embedded/main.js';
import { buildScenarios, integerListParser } from '../../bench/embedded/matrix.js';
import { packageVersions } from '../../bench/embedded/packages.js';
import type { MeasuredStore } from '../../bench/embedded/store.js';
import { buildEmbeddedRow, renderRows } from '../../bench/embedded/table.js';

test('calls in one turn form one batch, and calls made while that batch runs form the next', async () => {
  const batches: number[][] = [];
  const batcher = new Batcher(async (requests: readonly number[]) => {
    batches.push([...requests]);
    await delay(5);
    return requests.map((number) => number * 10);
  });
  const first = [1, 2, 3].map((number) => batcher.submit(number));
  await delay(1);
  const second = [4, 5].map((number) => batcher.submit(number));
  assert.deepEqual(await Promise.all([...first, ...second]), [10, 20, 30, 40, 50]);
  assert.deepEqual(batches, [
    [1, 2, 3],
    [4, 5],
  ]);
});

test('a failed batch rejects only its own callers', async () => {
  let fail = true;
  const batcher = new Batcher(async (requests: readonly string[]) => {
    if (fail) throw new Error('the disk is gone');
    return requests;
  });
  await assert.rejects(batcher.submit('a'), /the disk is gone/);
  fail = false;
  assert.equal(await batcher.submit('b'), 'b');
});

test('the load generator fills every key, keeps the given number of calls in flight, and fails on a wrong value', async () => {
  const stored = new Map<string, Uint8Array>();
  let pending = 0;
  let maxPending = 0;
  const store: MeasuredStore = {
    put: async (key, value) => {
      maxPending = Math.max(maxPending, ++pending);
      await delay(1);
      pending -= 1;
      stored.set(key, value);
    },
    get: (key) => stored.get(key),
    close: async () => undefined,
    pids: [],
  };
  // 50 keys with values of 7 bytes. `run` takes the number of calls in flight and the duration in seconds.
  const puts = new EmbeddedLoad(store, 'put', 50, 7);
  await puts.fill();
  assert.equal(stored.size, 50);
  maxPending = 0;
  await puts.run(9, 0.2);
  assert.equal(maxPending, 9);
  assert.ok(puts.latencies.count >= 9);
  const gets = new EmbeddedLoad(store, 'get', 50, 7);
  await gets.run(1, 0.001);
  assert.ok(gets.latencies.count > 0);
  stored.clear();
  // The error names what was read (undefined) and the expected size (7 bytes).
  await assert.rejects(gets.run(1, 0.001), /\bundefined\b.*\b7\b/);
});

test('there is one row per workload, value size and concurrency, except that hot-get has only one caller', () => {
  // The `hot-get` workload reads a single key repeatedly.
  const rows = buildScenarios(['hot-get', 'put'], [16, 128], [1, 1000]);
  assert.deepEqual(
    rows.map(({ workload, valueBytes, inFlight }) => `${workload} ${valueBytes} ${inFlight}`),
    ['put 16 1', 'put 16 1000', 'put 128 1', 'put 128 1000', 'hot-get 16 1', 'hot-get 128 1'],
  );
});

test('a list of numbers is rejected if it is malformed or out of range', () => {
  assert.deepEqual(integerListParser(4096)('1, 4096'), [1, 4096]);
  for (const input of ['', '0', '4097', '1,', '1.5', 'x', '-1'])
    assert.throws(() => integerListParser(4096)(input), input);
});

function measuredAt(opsPerSecond: number) {
  const median = { opsPerSecond, p50Micros: 10, p99Micros: 20, cpuMicrosPerOp: 3, gcPercent: 1 };
  return { median, rounds: [median] };
}

test('a row compares eraft with the fastest other store, and the three-node cluster does not count as another store', () => {
  const row = buildEmbeddedRow(
    { workload: 'put', valueBytes: 16, inFlight: 1 },
    { eraft: measuredAt(300), 'eraft-3': measuredAt(250), lmdb: measuredAt(100), rocksdb: measuredAt(200) },
  );
  assert.equal(row.best, 'rocksdb');
  assert.equal(row.ratioToBest, 1.5);
  // eraft's throughput divided by that of each other system.
  assert.deepEqual(row.ratios, { 'eraft-3': 1.2, lmdb: 3, rocksdb: 1.5 });
  assert.match(renderRows([row]), /^put +16 B +1 +rocksdb \(best\) +200 .* 1\.50×$/m);
});

test('a row without other stores names no fastest store', () => {
  const row = buildEmbeddedRow({ workload: 'get', valueBytes: 16, inFlight: 1 }, { 'eraft-3': measuredAt(250) });
  assert.equal(row.best, undefined);
  assert.equal(row.ratioToBest, undefined);
  assert.match(renderRows([row]), /eraft-3 +250 .* -$/m);
});

test('the compared packages are pinned to exact versions', () => {
  const versions = Object.values(packageVersions());
  assert.equal(versions.length, 3);
  for (const version of versions) assert.match(version, /^\d+\.\d+\.\d+$/);
});

test('invalid options exit with code 2', async (t) => {
  t.mock.method(process.stderr, 'write', () => true);
  for (const argv of [
    ['--values', '0'],
    ['--in-flight', 'x'],
    ['--systems', 'leveldb'],
    ['--only', 'delete'],
  ]) {
    assert.equal(await main(argv), 2, argv.join(' '));
  }
});
