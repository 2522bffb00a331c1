// Partial partitions: two nodes cannot reach each other, but both reach all other nodes and their clients.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { KEYS, ShardedStore } from '../../support/simulated/sharded-store.js';

const o = { timeoutMs: 20_000 };

/** Returns a description of each leader: its group, term and node. */
function leaderships({ sim }: ShardedStore): string[] {
  const led = sim.ids.flatMap((id) =>
    (sim.process(id).host?.groups ?? [])
      .filter(({ raft }) => raft.role === 'leader')
      .map((group) => `group ${group.id}, term ${group.raft.term}: node ${id}`),
  );
  return led.sort();
}

const leadersOf = (store: ShardedStore): Set<number> => new Set(leaderships(store).map((text) => Number(text.at(-1))));

function cutBetween({ sim: { hub } }: ShardedStore, a: number, b: number): void {
  hub.partitionOneWay(a, b);
  hub.partitionOneWay(b, a);
  hub.disconnect(a, b); // Real connections also close when they fall silent.
}

for (const nodes of [3, 5]) {
  test(`when two of ${nodes} nodes lose their link, both give up their leaderships and cross-shard operations succeed`, async () => {
    await using store = await ShardedStore.open({ seed: nodes, nodes });
    const { sim, text } = store;
    await store.until(() => leadersOf(store).size === nodes, 'every node to lead a shard');
    const a = sim.leader();
    const b = (a % nodes) + 1;
    cutBetween(store, a, b);
    await store.pass(10_000);
    const settled = leaderships(store);
    assert.ok(!leadersOf(store).has(a) && !leadersOf(store).has(b), `${settled}`);

    await store.wait(
      text.transact(
        KEYS.map((key) => ({ put: key, value: 'x' })),
        o,
      ),
    );
    const scan = async (): Promise<string[]> => {
      const keys: string[] = [];
      for await (const { key } of text.scan({ snapshot: true, ...o })) keys.push(key);
      return keys;
    };
    assert.deepEqual(await store.wait(scan()), KEYS);
    await store.pass(20_000);
    assert.deepEqual(leaderships(store), settled, 'leadership must stay stable');

    sim.hub.heal();
    await store.until(() => leadersOf(store).size === nodes, 'both nodes to lead shards again');
  });
}

test('in an unsharded store, a follower that cannot reach the leader catches up after a leadership transfer', async () => {
  await using store = await ShardedStore.open({ seed: 7, nodes: 3, splits: '' });
  const { sim, text } = store;
  const leader = sim.leader();
  const follower = (leader % 3) + 1;
  cutBetween(store, leader, follower);
  await store.wait(text.put('k', 'x'));
  const commitAt = (id: number): number => sim.process(id).host?.group.raft.commit ?? 0;
  const commit = commitAt(leader);
  await store.until(() => commitAt(follower) >= commit, 'the follower to commit the write', 15_000);
});

test('a crashed or fully isolated node does not cause a leadership transfer', async () => {
  await using store = await ShardedStore.open({ seed: 8, nodes: 5, splits: '' });
  const { sim } = store;
  const before = leaderships(store);
  const [dead = 0, alone = 0] = sim.ids.filter((id) => id !== sim.leader());
  await store.crash(dead);
  await store.pass(10_000);
  sim.hub.partition(
    [alone],
    sim.ids.filter((id) => id !== alone),
  );
  for (const id of sim.ids) sim.hub.disconnect(alone, id);
  await store.pass(10_000);
  await store.start(dead);
  sim.hub.heal();
  await store.pass(10_000);
  assert.deepEqual(leaderships(store), before);
});

test('two partially partitioned nodes still receive the replicas of a removed node', async () => {
  await using store = await ShardedStore.open({ seed: 9, nodes: 4 });
  const [a = 0, b = 0, leaver = 0] = store.sim.ids.filter((id) => id !== store.sim.leader());
  cutBetween(store, a, b);
  await store.pass(8_000);
  await store.leave(leaver);
  for (const { nodes } of (await store.query()).shards) assert.equal(nodes.length, 3);
});

test('a node that missed a membership change does not cause a false report of a partial partition', async () => {
  await using store = await ShardedStore.open({ seed: 3, nodes: 5 });
  const { sim } = store;
  await store.pass(2_000);
  sim.process((sim.leader() % 5) + 1).stalled = true;
  await store.pass(3_000);
  const newcomer = await store.join();
  await store.pass(8_000);
  await store.crash(newcomer);
  await store.pass(10_000);
  assert.equal(sim.process(sim.leader()).host?.hasBrokenLink(sim.leader()), false);
});

test('in a partial partition, leadership moves to the third node even if its disk stalled earlier', async () => {
  await using store = await ShardedStore.open({ seed: 10, nodes: 3, splits: '' });
  const { sim, text } = store;
  const a = sim.leader();
  const [b = 0, c = 0] = sim.ids.filter((id) => id !== a);
  sim.process(c).stalled = true;
  await store.wait(text.put('k', 'x'));
  await store.pass(4_000);
  sim.process(c).stalled = false;
  await store.pass(5_000);
  cutBetween(store, a, b);
  await store.until(() => leadersOf(store).has(c), 'the third node to lead', 15_000);
});

test('partial partitions never leave a quiesced shard with two leaders', async () => {
  await using store = await ShardedStore.open({ seed: 1, nodes: 4 });
  await store.pass(5_000);
  // Each node loses one link, so no node is better connected and none transfers leadership.
  cutBetween(store, 1, 2);
  cutBetween(store, 3, 4);
  for (let i = 0; i < 20; i++) {
    await store.pass(1_000);
    const groups = leaderships(store).map((text) => text.split(',')[0]);
    assert.deepEqual(groups, [...new Set(groups)], `${leaderships(store)}`);
  }
});

test('a flapping link does not move leadership back and forth', async () => {
  await using store = await ShardedStore.open({ seed: 12, nodes: 3 });
  const flap = async (): Promise<void> => {
    cutBetween(store, 1, 2);
    await store.pass(8_000);
    store.sim.hub.heal();
    await store.pass(4_000);
  };
  await flap();
  const before = leaderships(store);
  for (let i = 0; i < 4; i++) await flap();
  assert.deepEqual(leaderships(store), before);
});

test('a rejected leadership transfer appends nothing to the log', async () => {
  await using store = await ShardedStore.open({ seed: 13, nodes: 3, splits: '' });
  const { sim } = store;
  await store.wait(store.text.put('k', 'x', { ttlMs: 1e8 }));
  const dead = (sim.leader() % 3) + 1;
  await store.crash(dead);
  const lastIndex = (): number => sim.process(sim.leader()).host?.group.raft.lastIndex ?? 0;
  const before = lastIndex();
  await assert.rejects(store.wait(store.cluster.lead(dead, { timeoutMs: 1_000 })));
  assert.equal(lastIndex(), before);
});

test('a link that breaks repeatedly counts as a partial partition, but a node that restarts repeatedly does not', async () => {
  await using store = await ShardedStore.open({ seed: 14, nodes: 3, splits: '' });
  const { sim } = store;
  const a = sim.leader();
  const [b = 0, c = 0] = sim.ids.filter((id) => id !== a);
  for (let i = 0; i < 4; i++) {
    await store.crash(c);
    await store.start(c);
    await store.pass(3_000);
  }
  await store.pass(5_000);
  assert.equal(sim.leader(), a);
  for (let i = 0; i < 4; i++) {
    sim.hub.disconnect(a, b);
    sim.hub.heal();
    await store.pass(3_000);
  }
  await store.pass(5_000);
  assert.equal(sim.leader(), c);
});
