// Tests the load on eraft, and the adapters for other systems as far as that is possible without them.
//
// Needs: Linux
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { BenchError } from '../../../bench/lib/errors.js';
import { Batcher } from '../../../bench/systems/batcher.js';
import { outcomeOf } from '../../../bench/systems/driver.js';
import { parseEtcdBenchmark } from '../../../bench/systems/etcd-load.js';
import { createLoadMethods } from '../../../bench/systems/load.js';
import { parseValkeyBenchmark } from '../../../bench/systems/redis-servers.js';
import type { KeyValue } from '../../../ts/client.js';

/** Returns the load methods of a store that answers at once. */
function loadOn(stored: Map<string, string>, keys: number) {
  const store = {
    put: async (key: string, value: Uint8Array) => stored.set(key, Buffer.from(value).toString('hex')),
    get: async (key: string) => stored.get(key),
  };
  return createLoadMethods({ keys, valueBytes: 16 }, async () => [store as unknown as KeyValue]);
}

test('writing as many keys as the data set has, in any number of parts, gives every key its own value', async () => {
  for (const keys of [2, 10, 1_000, 6_765]) {
    const stored = new Map<string, string>();
    const load = loadOn(stored, keys);
    await load.write(1);
    await load.write(keys - 1);
    assert.deepEqual([stored.size, new Set(stored.values()).size], [keys, keys]);
  }
});

test('a load on a store that answers at once still ends, and a get of a missing key fails the measurement', async () => {
  const load = loadOn(new Map(), 100);
  const gets = () => load.run({ operation: 'get', callers: 1 }, { seconds: 0.05 }).then(outcomeOf);
  await assert.rejects(gets(), BenchError);
  await load.write(100);
  assert.ok((await gets()).operations > 0);
});

test('a mixed load reports the latency of each operation, and counts both', async () => {
  const load = loadOn(new Map(), 100);
  await load.write(100);
  const mixed = outcomeOf(await load.run({ operation: 'get', mixedWith: 'put', callers: 4 }, { operations: 200 }));
  assert.deepEqual(Object.keys(mixed.figures), [
    'Per second',
    'get p50, ms',
    'get p99, ms',
    'put p50, ms',
    'put p99, ms',
  ]);
  assert.ok(mixed.operations >= 200 && Object.values(mixed.figures).every(Number.isFinite));
});

const TOOL_OUTPUT = `bench with linearizable range

Summary:
  Total:\t2.5 secs.
  Slowest:\t0.0213 secs.
  Fastest:\t8.1e-05 secs.
  Average:\t0.0012 secs.
  Stddev:\t0.001 secs.
  Requests/sec:\t33238.25

Response time histogram:
  0.0001 [1]\t|
  0.0022 [81000]\t|∎∎∎∎∎∎∎∎

Latency distribution:
  10% in 0.0005 secs.
  50% in 9.5e-05 secs.
  99% in 0.0632 secs.
  99.9% in 0.0801 secs.
`;

test("throughput and latencies are parsed from the output of etcd's benchmark tool", () => {
  assert.deepEqual(parseEtcdBenchmark(TOOL_OUTPUT), { 'Per second': 33238.25, 'p50, ms': 0.095, 'p99, ms': 63.2 });
});

test('tool output that reports errors or has an unknown format is rejected', () => {
  const failed = `${TOOL_OUTPUT}\nError distribution:\n  [12]\tetcdserver: request timed out\n`;
  assert.throws(() => parseEtcdBenchmark(failed), /request timed out/);
  assert.throws(() => parseEtcdBenchmark(TOOL_OUTPUT.replace('Requests/sec', 'Ops/sec')), BenchError);
  assert.throws(() => parseEtcdBenchmark(''), BenchError);
});

test('the columns of valkey-benchmark are found by name, and a missing one is an error', () => {
  const csv = 'WARNING: no config\n"test","rps","p99_latency_ms","p50_latency_ms"\n"GET a,b","1500.5","2.5","0.5"\n';
  assert.deepEqual(parseValkeyBenchmark(csv), { 'Per second': 1500.5, 'p50, ms': 0.5, 'p99, ms': 2.5 });
  assert.throws(() => parseValkeyBenchmark(csv.replace('rps', 'rate')), BenchError);
});

test('calls in one turn form one batch, and calls made while that batch runs form the next', async () => {
  const batches: number[][] = [];
  const batcher = new Batcher(async (requests: readonly number[]) => {
    batches.push([...requests]);
    await nextTurn();
    return requests.map((number) => number * 10);
  });
  const first = [1, 2, 3].map((number) => batcher.submit(number));
  await nextTurn();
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
