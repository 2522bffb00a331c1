// The `results` of `transact`. `openThreeShards` stores '0' under the keys '1', '2' and '3', each in its own shard.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { MiB } from '../../../../ts/base/limits.js';
import type { Operation } from '../../../../ts/client/key-value.js';
import { FRAME } from '../../../../ts/proto/frame.js';
import { localClientOn, openThreeShards, SHARD_KEYS } from '../../../support/simulated/cross-shard-snapshots.js';
import { ShardedHarness } from '../../../support/simulated/sharded-harness.js';

async function resultsOf(harness: ShardedHarness, operations: Operation<string, string>[], kv = harness.textKv) {
  const result = await harness.runUntilDone(kv.transact(operations));
  assert.ok(result.ok);
  return result.results;
}

test('each operation of a cross-shard transaction returns its result, and sees the earlier ones', async () => {
  await using harness = await openThreeShards(4303);
  const cases = SHARD_KEYS.flatMap((key): [Operation<string, string>, object][] => [
    [{ delete: key }, { deleted: true }],
    [{ delete: key }, { deleted: false }],
    [{ delete: `${key}missing` }, { deleted: false }],
    [{ put: `${key}n`, value: '5' }, {}],
    [{ increment: `${key}n`, by: -6 }, { value: -1 }],
    [{ append: `${key}n`, value: '00' }, { length: 4 }],
    [{ delete: `${key}n` }, { deleted: true }],
  ]);
  assert.deepEqual(
    await resultsOf(
      harness,
      cases.map(([operation]) => operation),
    ),
    cases.map(([, result]) => result),
  );
});

test('a duplicate of a large transaction receives all results', async () => {
  await using harness = await openThreeShards(4304);
  const { service } = harness.sim.kvNode(1);
  let sendsTwice = false;
  const kv = localClientOn(harness, 1, {
    handle(frame, from) {
      // Bytes 8 to 11 are the request id. The client ignores the response to the first copy, whose id it does not know.
      if (sendsTwice && frame[0] === FRAME.write) service.handle(new Uint8Array(frame).fill(0x7f, 8, 12), from);
      service.handle(frame, from);
    },
  });
  await harness.runUntilDone(kv.put('1', '0'));
  sendsTwice = true;
  const expected = Array.from({ length: 10_000 }, (_, i) => ({ value: i + 1 }));
  assert.deepEqual(
    await resultsOf(
      harness,
      expected.map(() => ({ increment: '1', by: 1 })),
      kv,
    ),
    expected,
  );
});

test('a transaction that deletes more than 64 MiB succeeds, and omits `deleted` beyond that', async () => {
  await using harness = await ShardedHarness.open({ seed: 4305, nodes: 1, splits: '2' });
  const keys = Array.from({ length: 66 }, (_, i) => `2/${100 + i}`);
  for (const key of keys) await harness.runUntilDone(harness.textKv.put(key, 'x'.repeat(MiB)));
  const results = await resultsOf(harness, [
    { put: '1', value: '' },
    ...keys.map((key) => ({ delete: key })),
    { increment: '2n', by: 1 },
  ]);
  assert.deepEqual(results, [{}, ...new Array(65).fill({ deleted: true }), {}, { value: 1 }]);
  assert.equal(await harness.runUntilDone(harness.textKv.has('2/165')), false);
});
