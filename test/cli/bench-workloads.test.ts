// Checks the requests of the YCSB workloads against their definitions, and the steps of a rate sweep.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { seededRandom } from '../../ts/base/random.js';
import { keyIndexGenerator } from '../../ts/cli/bench/keys.js';
import { prefillKeys } from '../../ts/cli/bench/load-generator.js';
import { OperationSource } from '../../ts/cli/bench/operation-source.js';
import { type BenchPlan, type Sweep, YCSB_WORKLOADS } from '../../ts/cli/bench/plan.js';
import { runSweep } from '../../ts/cli/bench/sweep.js';
import type { Bytes, KeyValue } from '../../ts/client/key-value.js';
import { PLAN } from '../support/bench-plan.js';

interface Request {
  readonly type: 'read' | 'miss' | 'update' | 'insert' | 'scan';
  readonly key: string;
  readonly limit?: number;
}

const toText = (key: Bytes): string => Buffer.from(key).toString();

/** Prefills a fake store, which classifies the requests that it receives afterwards. */
async function setUp(workload: keyof typeof YCSB_WORKLOADS) {
  const plan = { ...PLAN, workload, distribution: YCSB_WORKLOADS[workload].distribution, spread: true };
  const keys = new Set<string>();
  const requests: Request[] = [];
  const store = {
    get: async (key: Bytes) => requests.push({ type: keys.has(toText(key)) ? 'read' : 'miss', key: toText(key) }),
    async put(key: Bytes) {
      requests.push({ type: keys.has(toText(key)) ? 'update' : 'insert', key: toText(key) });
      keys.add(toText(key));
    },
    scan: ({ gte, limit }: { gte: Bytes; limit: number }) => ({
      async *pages() {
        yield [];
        requests.push({ type: keys.has(toText(gte)) ? 'scan' : 'miss', key: toText(gte), limit });
      },
    }),
  } as unknown as KeyValue;
  await prefillKeys(plan, [store], () => undefined);
  requests.length = 0;
  const source = new OperationSource(plan);
  /** Runs operations concurrently, and returns their requests. */
  const run = async (length: number, chooseKind = () => source.chooseKind()): Promise<Request[]> => {
    await Promise.all(Array.from({ length }, () => source.send(store, chooseKind())));
    return requests.splice(0);
  };
  return { source, run };
}

/** Returns each distinct item with its share of the list, the most frequent first. */
function sharesOf<T>(items: readonly T[], total = items.length): [T, number][] {
  const shares = new Map<T, number>();
  for (const item of items) shares.set(item, (shares.get(item) ?? 0) + 1 / total);
  return [...shares].sort((a, b) => b[1] - a[1]);
}

for (const [workload, expected] of [
  ['ycsb-a', { read: 50, update: 50 }],
  ['ycsb-b', { read: 95, update: 5 }],
  ['ycsb-c', { read: 100 }],
  ['ycsb-d', { read: 95, insert: 5 }],
  ['ycsb-e', { scan: 95, insert: 5 }],
  ['ycsb-f', { read: 100, update: 50 }],
] as const) {
  test(`100 operations of ${workload} send about ${JSON.stringify(expected)}, and miss no key`, async () => {
    const types = (await (await setUp(workload)).run(4_000)).map(({ type }) => type);
    const rounded = sharesOf(types, 4_000).map(([type, share]) => [type, 5 * Math.round(share * 20)]);
    assert.deepEqual(Object.fromEntries(rounded), expected);
  });
}

test('scans have every length from 1 to 100', async () => {
  const limits = (await (await setUp('ycsb-e')).run(2_000)).flatMap(({ limit }) => limit ?? []);
  assert.deepEqual([Math.min(...limits), Math.max(...limits), new Set(limits).size], [1, 100, 100]);
});

test('concurrent read-modify-writes each write the key that they read', async () => {
  const keys = (await (await setUp('ycsb-f')).run(20, () => 'read-modify-write')).map(({ key }) => key);
  assert.deepEqual(keys.slice(20), keys.slice(0, 20));
});

test('reads prefer the latest insert, but only once all earlier inserts have completed or failed', async () => {
  const { source, run } = await setUp('ycsb-d');
  let fail = (): void => {};
  const slowStore = { put: () => new Promise((_, reject) => (fail = () => reject(new Error('injected')))) };
  const slowInsert = source.send(slowStore as unknown as KeyValue, 'insert');
  const [inserted] = await run(1, () => 'insert');
  assert.ok((await run(500, () => 'get')).every(({ type, key }) => type === 'read' && key !== inserted?.key));
  fail();
  await assert.rejects(slowInsert);
  const [mostRead] = sharesOf((await run(500, () => 'get')).map(({ key }) => key));
  assert.equal(mostRead?.[0], inserted?.key);
});

test('the scrambled zipf distribution has the skew of YCSB, and its popular keys are far apart', () => {
  const next = keyIndexGenerator('scrambled-zipf', 10_000, seededRandom(1));
  const popular = sharesOf(Array.from({ length: 200_000 }, next)).slice(0, 10);
  // YCSB's normalization constant is 26.469, and the first rank has a weight of 1.
  assert.ok(Math.abs((popular[0]?.[1] ?? 0) * 26.469 - 1) < 0.04, String(popular));
  assert.ok(new Set(popular.map(([index]) => Math.floor(index / 1_000))).size >= 5, String(popular));
});

/** Returns the plans of the reported steps. `respond` returns the throughput at a rate. */
async function sweepPlans(sweep: Sweep, respond: (rate: number, interrupt: AbortController) => number) {
  const interrupt = new AbortController();
  const measure = async (plan: BenchPlan) => {
    const perSecond = respond(plan.rate, interrupt);
    return { ...plan, perSecond, operations: perSecond };
  };
  return runSweep({ ...PLAN, warmupOperations: 7 }, sweep, measure, interrupt.signal);
}

test('an automatic sweep measures a closed loop, then rates up to its throughput, and warms up by count once', async () => {
  const plans = await sweepPlans('auto', () => 20_123);
  assert.deepEqual(
    plans.map(({ rate }) => rate),
    [0, 2_000, 5_000, 10_000, 14_000, 17_000, 20_000],
  );
  assert.deepEqual(
    plans.map(({ warmupOperations }) => warmupOperations),
    [7, 0, 0, 0, 0, 0, 0],
  );
});

test('a sweep ends after a step in which nothing succeeded, and omits a step interrupted in its warm-up', async () => {
  assert.equal((await sweepPlans('auto', () => 0)).length, 1);
  assert.equal((await sweepPlans([1, 2, 3], (rate) => (rate === 2 ? 0 : rate))).length, 2);
  const interrupted = await sweepPlans([1, 2, 3], (rate, interrupt) => {
    if (rate !== 2) return rate;
    interrupt.abort();
    return 0;
  });
  assert.equal(interrupted.length, 1);
});
