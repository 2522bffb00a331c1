// Links and disks that are slow, but not so slow that followers start an election.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { diagnose } from '../../../../ts/doctor/diagnose.js';
import { ShardedHarness } from '../../../support/simulated/sharded-harness.js';

/** With two split keys, there are three shards and the meta group. */
const GROUP_COUNT = 4;

function leaderships({ sim }: ShardedHarness): { node: number; group: number; term: number }[] {
  return sim.ids.flatMap((node) =>
    (sim.node(node).multiRaft?.replicas ?? [])
      .filter(({ role }) => role === 'leader')
      .map(({ groupId, term }) => ({ node, group: groupId, term })),
  );
}

function setDelay({ sim }: ShardedHarness, delayMs: (from: number, to: number) => number): void {
  sim.hub.faultModel = (from, to) => ({ delays: [delayMs(from, to)], inOrder: true });
}

async function slowNetworkFindings(harness: ShardedHarness, node: number): Promise<string[]> {
  const status = await harness.runUntilDone(harness.sim.kvNode(node).service.clusterStatus());
  return diagnose(status).findings.flatMap(({ code, summary }) => (code === 'network-slow' ? [summary] : []));
}

test('a node with a slow network gives up all leaderships, does not get them back, and is named by the doctor', async () => {
  await using harness = await ShardedHarness.open({ seed: 1, nodes: 3, splits: '37' });
  const slowNode = harness.sim.leader();
  const shard = (await harness.fetchShards()).shards[0]?.id ?? 0;
  await harness.runUntilDone(harness.cluster.lead(slowNode, { shard }));
  setDelay(harness, (from) => (from === slowNode ? 600 : 1));
  await harness.runFor(25_000);
  const settled = leaderships(harness);
  assert.equal(settled.filter(({ node }) => node !== slowNode).length, GROUP_COUNT, JSON.stringify(settled));
  const findings = await slowNetworkFindings(harness, harness.sim.leader());
  assert.deepEqual(findings, [`The network of node ${slowNode} is slow`]);
  await harness.runFor(10_000);
  // The link may have been slow because of the leader's traffic, so its recovery moves nothing at first.
  setDelay(harness, () => 1);
  await harness.runFor(10_000);
  assert.deepEqual(leaderships(harness), settled);
  assert.deepEqual(await slowNetworkFindings(harness, harness.sim.leader()), []);
});

test('leadership stays where it is if one node is slow only briefly, or if all links are equally slow', async () => {
  await using harness = await ShardedHarness.open({ seed: 2, nodes: 3, splits: '' });
  const before = leaderships(harness);
  await harness.runFor(10_000);
  setDelay(harness, (from) => (from === before[0]?.node ? 600 : 1));
  await harness.runFor(5_000);
  setDelay(harness, () => 1);
  await harness.runFor(2_000);
  setDelay(harness, () => 200);
  await harness.runFor(20_000);
  assert.deepEqual(leaderships(harness), before);
  assert.deepEqual(await slowNetworkFindings(harness, 1), []);
});

/** Writes twice per second. Each write takes 400 ms on the disks of `slowNodes`. */
async function writeFor(harness: ShardedHarness, ms: number, slowNodes: readonly number[]): Promise<void> {
  const { sim } = harness;
  for (const end = sim.time.now() + ms; sim.time.now() < end; await harness.runFor(100)) {
    for (const id of slowNodes) sim.node(id).isDiskStalled = true;
    const write = harness.textKv.put('1', 'x');
    await harness.runFor(400);
    for (const id of slowNodes) sim.node(id).isDiskStalled = false;
    await harness.runUntilDone(write);
  }
}

test('a node with a slow disk gives up all leaderships, and does not get them back', async () => {
  await using harness = await ShardedHarness.open({ seed: 3, nodes: 3, splits: '37', spreadLeaders: true });
  const slowNode = harness.sim.leader();
  await writeFor(harness, 25_000, [slowNode]);
  const settled = leaderships(harness);
  assert.equal(settled.filter(({ node }) => node !== slowNode).length, GROUP_COUNT, JSON.stringify(settled));
  await writeFor(harness, 10_000, []);
  assert.deepEqual(leaderships(harness), settled);
});

test('leadership stays where it is if every quorum has a slow disk', async () => {
  await using harness = await ShardedHarness.open({ seed: 4, nodes: 3, splits: '' });
  const before = leaderships(harness);
  const leader = harness.sim.leader();
  await writeFor(harness, 25_000, [leader, (leader % 3) + 1]);
  assert.deepEqual(leaderships(harness), before);
});
