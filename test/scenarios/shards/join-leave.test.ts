// Tests from MIT 6.824, lab 4B: nodes join and leave, one change at a time.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { toBuildInfo } from '../../../ts/base/feature-level.js';
import { BUILD } from '../../../ts/base/version.js';
import { goldenFile } from '../../support/golden.js';
import { goldenErrors, maskNumbers } from '../../support/messages.js';
import { KEYS, ShardedStore } from '../../support/simulated/sharded-store.js';
import { CUT } from './cut.js';
import { Ledger } from './ledger.js';

const goldenError = goldenErrors(goldenFile(import.meta.url));

test('JoinLeave: no data is lost when three nodes join and the original three leave', async () => {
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

test('Snapshot: no data is lost when nodes join and leave with log compaction, and all nodes then crash', async () => {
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
  const cut = left.flatMap((id) => store.sim.process(id).host?.groups ?? []).filter(({ raft }) => raft.firstIndex > 1);
  assert.ok(cut.length > 10, `only ${cut.length} logs were compacted`);
  await store.crash(...left);
  await store.start(...left);
  await ledger.checkAndAppend();
  await ledger.check();
});

test('a node that joins at the address of a crashed learner does not evict it while the learner has replicas', async () => {
  await using store = await ShardedStore.open({ seed: 4213, nodes: 3 });
  const learner = await store.join();
  assert.ok((await store.settled()).shards.some(({ nodes }) => nodes.includes(learner)));
  const { peerAddress: address = '' } = (await store.wait(store.cluster.nodes())).at(-1) ?? {};
  await store.crash(learner);
  await store.pass(2_000);
  const joinAs = async (uid: string): Promise<number[]> => {
    const { nodes } = await store.wait(store.cluster.join({ uid: uid.repeat(16), address, ...toBuildInfo(BUILD) }));
    return nodes.map(({ id }) => id);
  };
  assert.deepEqual(await joinAs('a'), [1, 2, 3, 4, 5]);
  assert.deepEqual(await joinAs('b'), [1, 2, 3, 4, 6], 'a learner without replicas must be evicted');
});

test('a node removal that would leave no quorum fails and moves no replica', async () => {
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

test('releasing a placement override cancels a move to a crashed node', async () => {
  await using store = await ShardedStore.open({ seed: 4215, nodes: 4, splits: '5' });
  const { id, nodes } = (await store.query()).shards[0] ?? assert.fail();
  const dead = store.sim.ids.find((node) => !nodes.includes(node)) ?? 0;
  const moving = store.cluster.move(id, [dead, ...nodes.slice(1)], { timeoutMs: 4_000 });
  await store.until(() => store.sim.process(dead).host?.shardMap.find(id)?.learners.length === 1, 'the move to start');
  await store.crash(dead);
  await assert.rejects(store.wait(moving));
  assert.deepEqual((await store.query()).shards[0]?.learners, [dead]);
  await store.wait(store.cluster.release(id));
  await store.pass(3_000);
  assert.deepEqual((await store.query()).shards[0]?.learners, []);
});
