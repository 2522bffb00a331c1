// MIT 6.824, part 4B: nodes come and go, one change after the other.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { infoOf } from '../../../ts/base/feature-level.js';
import { BUILD } from '../../../ts/base/version.js';
import { goldenFile } from '../../support/golden.js';
import { goldenErrors, maskNumbers } from '../../support/messages.js';
import { KEYS, ShardedStore } from '../../support/simulated/sharded-store.js';
import { CUT } from './cut.js';
import { Ledger } from './ledger.js';

const goldenError = goldenErrors(goldenFile(import.meta.url));

test('JoinLeave: three nodes join, the three first ones leave and are shut down: everything is there', async () => {
  await using store = await ShardedStore.open({ seed: 4211, nodes: 3 });
  const ledger = new Ledger(store);
  await ledger.append();
  for (let i = 0; i < 3; i++) await store.join();
  await store.settled();
  await ledger.checkAndAppend();
  await store.leave(1, 2, 3);
  await ledger.checkAndAppend();
  await ledger.check();
  for (const { nodes } of (await store.settled()).shards) assert.deepEqual(nodes, [4, 5, 6]);
});

test('Snapshot: the same while logs are cut, and after a loss of power everywhere', async () => {
  await using store = await ShardedStore.open({ seed: 4212, nodes: 3, options: CUT });
  const ledger = new Ledger(
    store,
    KEYS.flatMap((key) => [key, `${key}a`, `${key}b`]),
  );
  for (let i = 0; i < 10; i++) await ledger.append(1_000);
  for (let i = 0; i < 3; i++) await store.join();
  await store.settled();
  await ledger.checkAndAppend();
  await store.leave(1, 2);
  await ledger.checkAndAppend();
  await store.pass(1_000);
  const left = [3, 4, 5, 6];
  const cut = left.flatMap((id) => store.sim.process(id).host?.groups ?? []).filter(({ node }) => node.firstIndex > 1);
  assert.ok(cut.length > 10, `${cut.length} logs were cut`);
  await store.crash(...left);
  await store.start(...left);
  await ledger.checkAndAppend();
  await ledger.check();
});

test('who joins at the address of an absent learner does not push it out while it has shards', async () => {
  await using store = await ShardedStore.open({ seed: 4213, nodes: 3 });
  const learner = await store.join();
  assert.ok((await store.settled()).shards.some(({ nodes }) => nodes.includes(learner)));
  const { peerAddress: address = '' } = (await store.wait(store.cluster.nodes())).at(-1) ?? {};
  await store.crash(learner);
  await store.pass(2_000);
  const joinAs = async (uid: string): Promise<number[]> => {
    const { nodes } = await store.wait(store.cluster.join({ uid: uid.repeat(16), address, ...infoOf(BUILD) }));
    return nodes.map(({ id }) => id);
  };
  assert.deepEqual(await joinAs('a'), [1, 2, 3, 4, 5]);
  assert.deepEqual(await joinAs('b'), [1, 2, 3, 4, 6], 'one that has none gives way');
});

test('a removal that would leave no majority moves no shard', async () => {
  await using store = await ShardedStore.open({ seed: 4214, nodes: 5 });
  await store.crash(4, 5);
  await store.pass(5_000);
  const onThree = async (): Promise<number> =>
    (await store.query()).shards.filter(({ nodes }) => nodes.includes(3)).length;
  const before = await onThree();
  await assert.rejects(
    store.wait(store.cluster.remove(3, { timeoutMs: 6_000 })),
    goldenError('removal without a majority', 'ERAFT_TIMEOUT', { mentions: [4, 5], mask: maskNumbers }),
  );
  assert.equal(await onThree(), before);
});

test('a release ends a move to a node that is dead', async () => {
  await using store = await ShardedStore.open({ seed: 4215, nodes: 4, splits: '5' });
  const { id, nodes } = (await store.query()).shards[0] ?? assert.fail();
  const dead = store.sim.ids.find((node) => !nodes.includes(node)) ?? 0;
  const moving = store.cluster.move(id, [dead, ...nodes.slice(1)], { timeoutMs: 4_000 });
  await store.until(() => store.sim.process(dead).host?.atlas.find(id)?.learners.length === 1, 'its beginning');
  await store.crash(dead);
  await assert.rejects(store.wait(moving));
  assert.deepEqual((await store.query()).shards[0]?.learners, [dead]);
  await store.wait(store.cluster.release(id));
  await store.pass(3_000);
  assert.deepEqual((await store.query()).shards[0]?.learners, []);
});
