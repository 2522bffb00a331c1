// A sequence of pipelined calls must have the same results on one shard and on several. The calls are random, and are
// sent without waiting for earlier responses. Each character of a `splits` string is a split key.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Condition, Operation } from '../../../../ts/client/key-value.js';
import type { Store } from '../../../simulation/workload.js';
import { DIGIT_KEYS, ShardedHarness } from '../../../support/simulated/sharded-harness.js';

type Call = (kv: Store) => Promise<unknown>;

function randomCall(harness: ShardedHarness): Call {
  const pick = <T>(...choices: T[]): T => choices[harness.randomInt(choices.length)] as T;
  // The suffix 'é' adds non-ASCII keys, and the value 'x' makes increments fail.
  const [key, value] = [() => pick(...DIGIT_KEYS) + pick('', 'é'), () => pick('1', '2', '3', 'x')];
  const operation = () =>
    pick<Operation<string, string>>(
      { put: key(), value: value() },
      { append: key(), value: value() },
      { increment: key(), by: 1 },
      { delete: key() },
    );
  const condition = () =>
    pick<Condition<string, string>>(
      { key: key(), exists: true },
      { key: key(), exists: false },
      { key: key(), value: value() },
    );
  const [singleKey, singleValue] = [key(), value()];
  const [operations, when] = [
    Array.from({ length: 2 + harness.randomInt(3) }, operation),
    Array.from({ length: harness.randomInt(3) }, condition),
  ];
  if (harness.randomInt(30) === 0) return (kv) => kv.deleteRange({ gte: singleKey, limit: 4 });
  return pick<Call>(
    (kv) => kv.transact(operations, { when }),
    (kv) => kv.transact(operations),
    (kv) => kv.put(singleKey, singleValue, { previous: true }),
    (kv) => kv.append(singleKey, singleValue),
    // Removes the key's TTL, if any.
    (kv) => kv.touch(singleKey, null),
  );
}

/**
 * Sends the calls. Meanwhile, splits a shard at the next key of `splits` after calls 0, 60, 120 and so on. Returns each
 * call's result and each key's final value as JSON, without revisions, which depend on the sharding.
 */
async function outcomesOf(harness: ShardedHarness, calls: readonly Call[], splits: string): Promise<string[]> {
  const [kv, outcomes, pendingSplits] = [harness.textKv, [] as Promise<unknown>[], [] as Promise<unknown>[]];
  for (const [i, call] of calls.entries()) {
    outcomes.push(call(kv).catch((error) => error.message));
    // Undefined unless `i` is a multiple of 60.
    const splitKey = splits[i / 60];
    if (splitKey !== undefined) pendingSplits.push(harness.cluster.split(splitKey));
    if (harness.randomInt(8) === 0) await harness.runFor(harness.randomInt(10));
  }
  await harness.runUntilDone(Promise.all([...outcomes, ...pendingSplits]));
  outcomes.push(...DIGIT_KEYS.flatMap((key) => [kv.get(key), kv.get(`${key}é`)]));
  const results = await harness.runUntilDone(Promise.all(outcomes));
  return results.map((outcome) => JSON.stringify(outcome, (name, field) => (name === 'revision' ? 0 : field)));
}

for (const [seed, initialSplits, concurrentSplits, unreliable] of [
  [5101, '13579', '', false],
  [5102, '', '52837', false],
  [5103, '5', '28', true],
] as const) {
  test(`pipelined transactions and writes give the same results as on one shard (seed ${seed}, splits "${initialSplits}", then "${concurrentSplits}")`, async () => {
    await using unsharded = await ShardedHarness.open({ seed: seed + 100, nodes: 1, splits: '' });
    await using sharded = await ShardedHarness.open({ seed, nodes: 3, splits: initialSplits, spreadLeaders: true });
    // An unreliable network drops and delays messages.
    sharded.unreliable = unreliable;
    const calls = Array.from({ length: unreliable ? 130 : 400 }, () => randomCall(unsharded));
    assert.deepEqual(await outcomesOf(sharded, calls, concurrentSplits), await outcomesOf(unsharded, calls, ''));
  });
}
