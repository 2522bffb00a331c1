// A sequence of pipelined calls must have the same results on one shard and on several.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Condition, Operation } from '../../../ts/client/key-value.js';
import type { Store } from '../../simulation/workload.js';
import { KEYS, ShardedStore } from '../../support/simulated/sharded-store.js';

type Call = (kv: Store) => Promise<unknown>;

function drawCall(store: ShardedStore): Call {
  const pick = <T>(...all: T[]): T => all[store.below(all.length)] as T;
  const [key, value] = [() => pick(...KEYS) + pick('', 'é'), () => pick('1', '2', '3', 'x')];
  const operation = () =>
    pick<Operation>(
      { put: key(), value: value() },
      { append: key(), value: value() },
      { increment: key(), by: 1 },
      { delete: key() },
    );
  const condition = () =>
    pick<Condition>({ key: key(), exists: true }, { key: key(), exists: false }, { key: key(), value: value() });
  const [one, text] = [key(), value()];
  const [operations, when] = [
    Array.from({ length: 2 + store.below(3) }, operation),
    Array.from({ length: store.below(3) }, condition),
  ];
  if (store.below(30) === 0) return (kv) => kv.deleteRange({ gte: one, limit: 4 });
  return pick<Call>(
    (kv) => kv.transact(operations, { when }),
    (kv) => kv.transact(operations),
    (kv) => kv.put(one, text, { previous: true }),
    (kv) => kv.append(one, text),
    (kv) => kv.touch(one, null),
  );
}

async function outcomesOf(store: ShardedStore, calls: readonly Call[], splits: string): Promise<string[]> {
  const [kv, outcomes, splitting] = [store.text, [] as Promise<unknown>[], [] as Promise<unknown>[]];
  for (const [i, call] of calls.entries()) {
    outcomes.push(call(kv).catch((error) => error.message));
    const at = splits[i / 60];
    if (at !== undefined) splitting.push(store.cluster.split(at));
    if (store.below(8) === 0) await store.pass(store.below(10));
  }
  await store.wait(Promise.all([...outcomes, ...splitting]));
  outcomes.push(...KEYS.flatMap((key) => [kv.get(key), kv.get(`${key}é`)]));
  const all = await store.wait(Promise.all(outcomes));
  return all.map((outcome) => JSON.stringify(outcome, (name, part) => (name === 'revision' ? 0 : part)));
}

for (const [seed, before, meanwhile, unreliable] of [
  [5101, '13579', '', false],
  [5102, '', '52837', false],
  [5103, '5', '28', true],
] as const) {
  test(`pipelined transactions and writes give the same results as on one shard (seed ${seed}, splits "${before}", then "${meanwhile}")`, async () => {
    await using one = await ShardedStore.open({ seed: seed + 100, nodes: 1, splits: '' });
    await using many = await ShardedStore.open({ seed, nodes: 3, splits: before });
    many.unreliable = unreliable;
    const calls = Array.from({ length: unreliable ? 130 : 400 }, () => drawCall(one));
    assert.deepEqual(await outcomesOf(many, calls, meanwhile), await outcomesOf(one, calls, ''));
  });
}
