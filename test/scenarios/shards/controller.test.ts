// Tests from MIT 6.824, lab 4A: shard placement as nodes join and leave, and as operators move shards.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { formatStatus } from '../../../ts/cli/commands/status.js';
import type { Configuration } from '../../../ts/client/admin/placement.js';
import type { Client } from '../../../ts/client/client.js';
import { goldenFile } from '../../support/golden.js';
import { goldenErrors } from '../../support/messages.js';
import { PATIENCE_MS, ShardedStore } from '../../support/simulated/sharded-store.js';

const goldenError = goldenErrors(goldenFile(import.meta.url));

/** Returns the nodes of each shard, keyed by shard id. */
function homes({ shards }: Configuration): ReadonlyMap<number, readonly number[]> {
  return new Map(shards.map(({ id, nodes }) => [id, nodes]));
}

/** Asserts that exactly `nodes` have replicas, and that their replica counts differ by at most one. */
function isEven(configuration: Configuration, nodes: readonly number[]): void {
  const all = [...homes(configuration).values()].flat();
  assert.deepEqual([...new Set(all)].sort(), [...nodes].sort());
  const counts = nodes.map((id) => all.filter((node) => node === id).length);
  assert.ok(Math.max(...counts) - Math.min(...counts) <= 1, `replica counts of nodes ${nodes}: ${counts}`);
}

/** Returns the node id of each replica that exists in `after` but not in `before`. */
function copies(before: Configuration, after: Configuration): number[] {
  const old = homes(before);
  return [...homes(after)].flatMap(([id, nodes]) => nodes.filter((node) => !old.get(id)?.includes(node)));
}

test('TestBasic, joins and leaves: replicas are rebalanced evenly with the minimum number of moves', async () => {
  await using store = await ShardedStore.open({ seed: 4101, nodes: 3, splits: '123456789' });
  let before = await store.settled();
  isEven(before, [1, 2, 3]);
  for (const [id, share] of [
    [4, 7],
    [5, 6],
  ] as const) {
    assert.equal(await store.join(), id);
    const after = await store.settled();
    isEven(
      after,
      Array.from({ length: id }, (_, i) => i + 1),
    );
    assert.deepEqual(copies(before, after), Array(share).fill(id), 'only the new node may receive replicas');
    before = after;
  }
  await store.leave(2);
  const after = await store.settled();
  isEven(after, [1, 3, 4, 5]);
  const had = [...homes(before).values()].filter((nodes) => nodes.includes(2)).length;
  assert.equal(copies(before, after).length, had, 'only the replicas of the removed node may move');
});

test('TestBasic, historical queries: past configurations can be queried while any one node is down', async () => {
  await using store = await ShardedStore.open({ seed: 4102, nodes: 3 });
  const told = [await store.settled()];
  await store.join();
  told.push(await store.settled());
  const [first] = told[0]?.shards ?? [];
  assert.ok(first !== undefined);
  told.push(await store.wait(store.cluster.move(first.id, [1, 2])));
  told.push(await store.wait(store.cluster.split('x')));
  const numbers = told.map(({ number }) => number);
  assert.deepEqual(
    numbers,
    [...new Set(numbers)].sort((a, b) => a - b),
    'configuration numbers must increase with each change',
  );
  for (const down of [1, 2, 3, 4]) {
    await store.crash(down);
    for (const then of told) {
      const shards = then.shards.map((shard) => ({ ...shard, leader: null, bytes: 0 }));
      assert.deepEqual(await store.query(then.number), { number: then.number, shards }, `while node ${down} is down`);
    }
    await store.start(down);
  }
});

test('TestBasic, move: moved shards stay on the requested nodes when other nodes join and leave', async () => {
  await using store = await ShardedStore.open({ seed: 4103, nodes: 6 });
  const { shards } = await store.query();
  const wanted = new Map(shards.map(({ id }, i) => [id, i < 3 ? [1, 2, 3] : [2, 3, 4]]));
  for (const [id, nodes] of wanted) {
    const { number } = await store.query();
    const moved = await store.wait(store.cluster.move(id, nodes));
    assert.deepEqual(homes(moved).get(id), nodes);
    assert.ok(moved.number > number);
  }
  await store.join();
  await store.leave(5);
  assert.deepEqual(homes(await store.settled()), wanted);
  for (const id of wanted.keys()) await store.wait(store.cluster.release(id));
  isEven(await store.settled(), [1, 2, 3, 4, 6, 7]);
});

test('TestBasic, concurrent leave and join: concurrent splits, a move, a join and a removal all take effect', async () => {
  await using store = await ShardedStore.open({ seed: 4104, nodes: 5, splits: '5' });
  const [left] = (await store.query()).shards;
  assert.ok(left !== undefined);
  const clients: Client[] = [];
  while (clients.length < 8) clients.push(await store.connect());
  const o = { timeoutMs: PATIENCE_MS };
  const splits = clients.map(({ cluster }, i) => cluster.split(`${i}${i}`, o));
  const asked = [store.cluster.move(left.id, [1, 2, 3], o), store.cluster.remove(4, o), ...splits];
  const id = await store.join();
  await store.wait(Promise.all(asked));
  const after = await store.settled();
  assert.deepEqual(
    after.shards.map(({ start }) => Buffer.from(start).toString()),
    ['', '00', '11', '22', '33', '44', '5', '55', '66', '77'],
  );
  assert.deepEqual(homes(after).get(left.id), [1, 2, 3]);
  isEven(after, [1, 2, 3, 5, id]);
});

test('TestMulti: replicas are balanced after several nodes join at once, and after several leave at once', async () => {
  await using store = await ShardedStore.open({ seed: 4105, nodes: 3 });
  for (let i = 0; i < 4; i++) await store.join();
  isEven(await store.settled(), [1, 2, 3, 4, 5, 6, 7]);
  await store.wait(Promise.all([1, 3, 6].map((id) => store.cluster.remove(id, { timeoutMs: PATIENCE_MS }))));
  isEven(await store.settled(), [2, 4, 5, 7]);
});

test('a preferred leader leads its shards whenever it is up, until the overrides are released', async () => {
  await using store = await ShardedStore.open({ seed: 4111, nodes: 3, splits: '36' });
  const ids = (await store.query()).shards.map(({ id }) => id);
  const leaders = async (): Promise<unknown[]> => {
    await store.pass(5_000);
    return (await store.query()).shards.map(({ leader }) => leader).sort();
  };
  const node = store.sim.leader(); // When the meta leader crashes, its successor must load the overrides.
  for (const shard of ids) await store.wait(store.cluster.lead(node, { shard }));
  assert.deepEqual(await leaders(), [node, node, node]);
  await store.crash(node);
  await store.wait(store.text.put('0', 'others lead meanwhile'));
  await store.start(node);
  assert.deepEqual(await leaders(), [node, node, node]);
  for (const shard of ids) await store.wait(store.cluster.release(shard));
  assert.deepEqual(await leaders(), [1, 2, 3]);
});

test('a crashed node keeps its replicas until replaceAfterMs has passed and another node can take them', async () => {
  const options = { limits: { replaceAfterMs: 8_000 } };
  await using store = await ShardedStore.open({ seed: 4112, nodes: 4, splits: '369', options });
  await store.crash(4);
  await store.pass(6_000);
  isEven(await store.query(), [1, 2, 3, 4]);
  await store.pass(3_000);
  isEven(await store.settled(), [1, 2, 3]);
  await store.leave(4);
  await store.crash(3);
  await store.pass(12_000);
  isEven(await store.query(), [1, 2, 3]);
});

test('a preferred leader keeps its shards when nodes join, and a rejected override does not cancel a pending one', async () => {
  await using store = await ShardedStore.open({ seed: 4113, nodes: 3, splits: '36' });
  const chosen = (await store.query()).shards.map(({ id: shard }) => [
    store.cluster.lead(3, { shard }),
    assert.rejects(
      store.cluster.lead(9, { shard }),
      goldenError('unknown node', 'ERAFT_BAD_REQUEST', { mentions: [9] }),
    ),
  ]);
  await store.wait(Promise.all(chosen.flat()));
  await store.join();
  await store.join();
  const { shards } = await store.settled();
  assert.deepEqual(
    shards.map(({ leader }) => leader),
    [3, 3, 3],
  );
});

test('the status suggests removing a crashed voter, and its removal promotes a learner in the same change', async () => {
  await using store = await ShardedStore.open({ seed: 4114, nodes: 3, splits: '5' });
  await store.join();
  await store.crash(3);
  await store.pass(3_000);
  assert.match(formatStatus(await store.wait(store.client.status())), /eraft node remove 3\b/);
  const nodes = await store.wait(store.cluster.remove(3));
  assert.deepEqual(
    nodes.map(({ role }) => role),
    ['voter', 'voter', 'voter'],
  );
});
