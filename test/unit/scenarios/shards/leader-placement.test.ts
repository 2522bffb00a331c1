import assert from 'node:assert/strict';
import { test } from 'node:test';
import { FIRST_SHARD } from '../../../../ts/placement/shard-map-cache.js';
import { DIGIT_KEYS, ShardedHarness } from '../../../support/simulated/sharded-harness.js';

const leadingNodes = async (harness: ShardedHarness): Promise<number[]> => [
  ...new Set((await harness.fetchShards()).shards.map(({ leader }) => leader ?? 0)),
];

/** Returns the term of each shard. A leadership transfer raises it. */
const terms = ({ sim }: ShardedHarness) => sim.node(sim.leader()).multiRaft?.shardMap.shards.map(({ term }) => term);

test('leaders stay together after splits, gather after a failover, and ignore a returning node', async () => {
  await using harness = await ShardedHarness.open({ seed: 1, nodes: 3 });
  const first = harness.sim.leader();
  assert.deepEqual(await leadingNodes(harness), [first]);
  await harness.crash(first);
  await harness.runFor(4_000);
  assert.equal((await leadingNodes(harness)).length, 1);
  const before = terms(harness);
  await harness.start(first);
  await harness.runFor(3_000);
  assert.deepEqual(terms(harness), before);
});

test('six nodes form two copysets with one leader each', async () => {
  await using harness = await ShardedHarness.open({ seed: 3, nodes: 6, splits: '1234567' });
  await harness.runFor(1_500);
  const { shards } = await harness.fetchShards();
  assert.deepEqual(new Set(shards.map(({ nodes }) => [...nodes].sort().join())), new Set(['1,2,3', '4,5,6']));
  assert.equal((await leadingNodes(harness)).length, 2);
});

test('leaders spread under saturation, stay spread under a new controller, and gather after a long calm', async () => {
  await using harness = await ShardedHarness.open({ seed: 2, nodes: 3 });
  const { sim } = harness;
  const first = sim.leader();
  const readFor = async (ms: number, firstUtilization: number, othersUtilization: number): Promise<void> => {
    for (const node of sim.nodes) node.utilization = node.id === first ? firstUtilization : othersUtilization;
    for (const end = sim.time.now() + ms; sim.time.now() < end; await harness.runFor(40))
      await harness.runUntilDone(Promise.all(DIGIT_KEYS.map((key) => harness.textKv.get(key))));
  };
  await readFor(1_500, 1, 0.9);
  assert.deepEqual(await leadingNodes(harness), [first], 'no node has headroom');
  // The simulated utilization does not fall when leaders move, so saturation lasts for only one decision.
  for (let i = 0; i < 20 && (await leadingNodes(harness)).length === 1; i++) await readFor(100, 1, 0.3);
  await readFor(1_000, 0.5, 0.5);
  assert.equal((await leadingNodes(harness)).length, 3);

  // Without load reports, the controller plans before it has stored the assignments of the new shards.
  for (const node of sim.nodes) node.utilization = undefined;
  const leaders = async () => (await harness.fetchShards()).shards.map(({ leader }) => leader);
  const expected = (await leaders()).flatMap((leader) => [leader, leader]);
  for (const key of '02468a') await harness.runUntilDone(harness.cluster.split(key));
  await harness.runFor(1_000);
  assert.deepEqual(await leaders(), expected, 'both parts of a split shard keep its leader');
  for (const node of sim.nodes) node.utilization = 0.5;

  const before = terms(harness);
  await harness.runUntilDone(harness.cluster.lead((first % 3) + 1));
  await harness.runFor(12_000);
  assert.deepEqual(terms(harness), before);
  await harness.runFor(6_000);
  assert.equal((await leadingNodes(harness)).length, 1);
});

test('the participants of cross-shard transactions report load', async (t) => {
  await using harness = await ShardedHarness.open({ seed: 4, nodes: 3, splits: '5' });
  const { sim } = harness;
  const { mock } = t.mock.method(sim.kvNode(sim.leader()).service, 'onLoadReport');
  for (const node of sim.nodes) node.utilization = 0.5;
  await harness.runFor(300);
  await harness.runUntilDone(harness.textKv.transact(['1', '7'].map((key) => ({ increment: key, by: 1 }))));
  await harness.runFor(300);
  const reported = mock.calls.flatMap(({ arguments: [, report] }) => report.leaders.map(({ group }) => group));
  assert.deepEqual(new Set(reported), new Set([FIRST_SHARD, FIRST_SHARD + 1]));
});
