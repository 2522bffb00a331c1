// Callback transactions that all update the same keys. A first attempt runs at once. After a conflict, a transaction
// queues for its keys, and holds them during its next attempt (ts/client/transaction/key-queues.ts).
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { KeyValue } from '../../../ts/client.js';
import { ShardedHarness } from '../../support/simulated/sharded-harness.js';

type TextKv = KeyValue<string, string>;
const times = <T>(count: number, create: (index: number) => T): T[] =>
  Array.from({ length: count }, (_, index) => create(index));

/** Adds one to each key, and resolves with the number of attempts. */
async function addOne(
  kv: TextKv,
  keys: Iterable<string>,
  beforeWrite?: (attempt: number) => unknown,
  options = {},
): Promise<number> {
  let attempts = 0;
  await kv.transaction(async (tx) => {
    const attempt = ++attempts;
    for (const key of keys) tx.put(key, String(Number((await tx.get(key)) ?? 0) + 1));
    await beforeWrite?.(attempt);
  }, options);
  return attempts;
}

/** Hangs from the second attempt on, when the transaction holds its keys. */
const hangAfterConflict = (attempt: number) => attempt > 1 && new Promise(() => undefined);

const sum = (numbers: number[]): number => numbers.reduce((a, b) => a + b, 0);

test('1,000 slow transactions on one key all commit, with at most two attempts on average', async () => {
  await using harness = await ShardedHarness.open({ seed: 1, nodes: 3 });
  const slowly = () => addOne(harness.textKv, '1', () => harness.sleep(10));
  const attempts = await harness.runUntilDone(Promise.all(times(1_000, slowly)));
  assert.ok(sum(attempts) <= 2 * 1_000);
  assert.equal(await harness.runUntilDone(harness.textKv.get('1')), '1000');
});

test('transactions on overlapping keys in any order, across shards, do not deadlock', async () => {
  await using harness = await ShardedHarness.open({ seed: 2, nodes: 1, splits: '5' });
  const orders = ['19', '91', '37', '73', '179', '931'];
  const callers = times(24, async (caller) => {
    let attempts = 0;
    for (let round = 0; round < 10; round++)
      attempts += await addOne(harness.textKv, orders[(caller + round) % 6] ?? '');
    return attempts;
  });
  assert.ok(sum(await harness.runUntilDone(Promise.all(callers))) <= 3 * 240);
  assert.equal(await harness.runUntilDone(harness.textKv.get('1')), '160');
});

for (const options of [{}, { timeoutMs: 200 }, { timeoutMs: 600_000 }])
  test(`a callback that hangs with ${JSON.stringify(options)} does not make the others fail`, async () => {
    await using harness = await ShardedHarness.open({ seed: 3, nodes: 1 });
    const [kv, controller] = [harness.textKv, new AbortController()];
    const first = addOne(kv, '1');
    const hanging = addOne(kv, '1', hangAfterConflict, { ...options, signal: controller.signal });
    // The short timeout may end the call before it is aborted.
    const code = options.timeoutMs === 200 ? /^ERAFT_(ABORTED|CONFLICT)$/ : 'ERAFT_ABORTED';
    const failure = assert.rejects(hanging, { code });
    await harness.runUntilDone(Promise.all([first, ...times(10, () => addOne(kv, '1'))]));
    controller.abort();
    await harness.runUntilDone(failure);
    assert.equal(await harness.runUntilDone(kv.get('1')), '11');
  });

test('a transaction that is aborted or times out while it waits leaves the queue', async () => {
  await using harness = await ShardedHarness.open({ seed: 4, nodes: 1 });
  const [kv, controller] = [harness.textKv, new AbortController()];
  const slowly = () => addOne(kv, '1', (attempt) => attempt > 1 && harness.sleep(300));
  const others = times(4, slowly);
  const aborted = assert.rejects(addOne(kv, '1', undefined, { signal: controller.signal }), { code: 'ERAFT_ABORTED' });
  const late = assert.rejects(addOne(kv, '1', undefined, { timeoutMs: 200 }), { code: 'ERAFT_CONFLICT' });
  await harness.runFor(100);
  controller.abort();
  await harness.runUntilDone(Promise.all([aborted, late, ...others, slowly()]));
  assert.equal(await harness.runUntilDone(kv.get('1')), '5');
});

test('several callbacks that hang in turn do not make the others fail', async () => {
  await using harness = await ShardedHarness.open({ seed: 5, nodes: 1 });
  const kv = (await harness.connect({ timeoutMs: 1_000 })).as('utf8', 'utf8');
  const controller = new AbortController();
  const hang = () => addOne(kv, '1', hangAfterConflict, { signal: controller.signal });
  const [first, failures] = [addOne(kv, '1'), times(3, () => assert.rejects(hang(), { code: 'ERAFT_ABORTED' }))];
  await harness.runUntilDone(Promise.all([first, ...times(10, () => addOne(kv, '1'))]));
  controller.abort();
  await harness.runUntilDone(Promise.all(failures));
});

test('a transaction that always conflicts fails in the end, and lets others use its keys until then', async () => {
  await using harness = await ShardedHarness.open({ seed: 6, nodes: 1 });
  const [kv, other] = [(await harness.connect({ timeoutMs: 2_000 })).as('utf8', 'utf8'), harness.client];
  let hasFailed = false;
  const doomed = addOne(kv, '12', () => Promise.all([other.increment('2'), harness.sleep(50)]));
  const failure = assert.rejects(doomed, { code: 'ERAFT_CONFLICT' }).finally(() => (hasFailed = true));
  const writer = async () => {
    while (!hasFailed) await addOne(kv, '1', () => harness.sleep(10), { timeoutMs: 1_000 });
  };
  await harness.runUntilDone(Promise.all([failure, writer()]));
});
