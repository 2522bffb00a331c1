// The link between two nodes is cut. Both still reach all others, and their clients.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { KEYS, ShardedStore } from '../../support/simulated/sharded-store.js';

const o = { timeoutMs: 20_000 };

/** Each group with its term and the node that leads it. */
function leaderships({ sim }: ShardedStore): string[] {
  const led = sim.ids.flatMap((id) =>
    (sim.process(id).host?.groups ?? [])
      .filter(({ node }) => node.role === 'leader')
      .map((group) => `group ${group.id}, term ${group.node.term}: node ${id}`),
  );
  return led.sort();
}

const leadersOf = (store: ShardedStore): Set<number> => new Set(leaderships(store).map((text) => Number(text.at(-1))));

function cutBetween({ sim: { hub } }: ShardedStore, a: number, b: number): void {
  hub.cut(a, b);
  hub.cut(b, a);
  hub.sever(a, b); // as real connections that fall silent are
}

for (const nodes of [3, 5]) {
  test(`of ${nodes} nodes, the two at a cut link make way: transactions and snapshots over all shards go on`, async () => {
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
    assert.deepEqual(leaderships(store), settled, 'nobody hands over again');

    sim.hub.heal();
    await store.until(() => leadersOf(store).size === nodes, 'both to lead again');
  });
}

test('a replica that cannot reach the leader of a store without shards catches up from another leader', async () => {
  await using store = await ShardedStore.open({ seed: 7, nodes: 3, splits: '' });
  const { sim, text } = store;
  const leader = sim.leader();
  const follower = (leader % 3) + 1;
  cutBetween(store, leader, follower);
  await store.wait(text.put('k', 'x'));
  const commitAt = (id: number): number => sim.process(id).host?.group.node.commit ?? 0;
  const commit = commitAt(leader);
  await store.until(() => commitAt(follower) >= commit, 'it to have the write', 15_000);
});

test('a node that dies and comes back, and one that is cut off from all, make nobody else hand over', async () => {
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
  for (const id of sim.ids) sim.hub.sever(alone, id);
  await store.pass(10_000);
  await store.start(dead);
  sim.hub.heal();
  await store.pass(10_000);
  assert.deepEqual(leaderships(store), before);
});

test('the nodes at a cut link still take the replicas of a node that is removed', async () => {
  await using store = await ShardedStore.open({ seed: 9, nodes: 4 });
  const [a = 0, b = 0, leaver = 0] = store.sim.ids.filter((id) => id !== store.sim.leader());
  cutBetween(store, a, b);
  await store.pass(8_000);
  await store.leave(leaver);
  for (const { nodes } of (await store.query()).shards) assert.equal(nodes.length, 3);
});

test('a node that has missed a change of members makes no links of the others look broken', async () => {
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

test('the third node takes over although its disk was slow a while ago', async () => {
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

test('a leader that rests is not deposed behind its back', async () => {
  await using store = await ShardedStore.open({ seed: 1, nodes: 4 });
  await store.pass(5_000);
  // Each misses one other, so none is better off, and none makes way.
  cutBetween(store, 1, 2);
  cutBetween(store, 3, 4);
  for (let i = 0; i < 20; i++) {
    await store.pass(1_000);
    const groups = leaderships(store).map((text) => text.split(',')[0]);
    assert.deepEqual(groups, [...new Set(groups)], `${leaderships(store)}`);
  }
});

test('a link that comes and goes does not take leaders to and fro', async () => {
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

test('a hand-over that is refused writes nothing', async () => {
  await using store = await ShardedStore.open({ seed: 13, nodes: 3, splits: '' });
  const { sim } = store;
  await store.wait(store.text.put('k', 'x', { ttlMs: 1e8 }));
  const dead = (sim.leader() % 3) + 1;
  await store.crash(dead);
  const lastIndex = (): number => sim.process(sim.leader()).host?.group.node.lastIndex ?? 0;
  const before = lastIndex();
  await assert.rejects(store.wait(store.cluster.lead(dead, { timeoutMs: 1_000 })));
  assert.equal(lastIndex(), before);
});

test('a link that keeps breaking counts as cut, and a node that keeps restarting does not', async () => {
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
    sim.hub.sever(a, b);
    sim.hub.heal();
    await store.pass(3_000);
  }
  await store.pass(5_000);
  assert.equal(sim.leader(), c);
});
