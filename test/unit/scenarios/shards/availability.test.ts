// The health signals about the whole cluster, for a table of outages: the shard metrics, strict readiness and the
// answers to whether a node is safe to stop.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ShardedHarness } from '../../../support/simulated/sharded-harness.js';
import { fillDisk } from '../../../support/simulated/simulation.js';

/**
 * Five nodes vote in the meta group. The shard of key '1' is on nodes 1 to 3, and led by node 2. That of key '9' is on
 * nodes 3 to 5, and led by node 4.
 */
async function openCluster(): Promise<ShardedHarness> {
  const harness = await ShardedHarness.open({ seed: 1, nodes: 5, splits: '5' });
  const { cluster } = harness;
  const [first = 0, second = 0] = (await harness.fetchShards()).shards.map(({ id }) => id);
  await harness.runUntilDone(Promise.all([cluster.move(first, [1, 2, 3]), cluster.move(second, [3, 4, 5])]));
  await harness.runUntilDone(Promise.all([cluster.lead(2, { shard: first }), cluster.lead(4, { shard: second })]));
  await harness.runUntilDone(cluster.lead(2));
  return harness;
}

const write = (harness: ShardedHarness) => harness.runUntilDone(harness.client.put('9', new Uint8Array(20_000)));

/**
 * Returns the signals of node 1, which has no replica of key '9'. `needed` lists the nodes that it does not consider
 * safe to stop. `unready` lists the running nodes that fail their own strict readiness probe.
 */
async function readSignals(harness: ShardedHarness) {
  const { sim } = harness;
  const observer = sim.kvNode(1);
  const verdicts = await harness.runUntilDone(Promise.all(sim.ids.map((id) => observer.service.safeToStop(id))));
  const { shardsUnavailable: unavailable, shardsUnderReplicated: underReplicated } = observer.metrics();
  const unready = sim.ids.filter((id) => sim.node(id).kvNode?.service.notReplicatingReason !== undefined);
  return { unavailable, underReplicated, unready, needed: verdicts.filter(({ safe }) => !safe).map(({ id }) => id) };
}

const HEALTHY = { unavailable: 0, underReplicated: 0, unready: [], needed: [] };
const NODE_5_IS_IMPAIRED = { unavailable: 0, underReplicated: 1, unready: [5], needed: [3, 4] };
const SHARD_IS_GONE = { unavailable: 1, underReplicated: 2, unready: [1, 2], needed: [1, 2, 3, 4, 5] };

type Outage = [name: string, inject: (harness: ShardedHarness) => unknown, Awaited<ReturnType<typeof readSignals>>];

const OUTAGES: readonly Outage[] = [
  ['nothing fails', write, HEALTHY],
  ['a node is down', (harness) => harness.crash(5), { ...NODE_5_IS_IMPAIRED, unready: [] }],
  ['a node has restarted', (harness) => harness.crash(5).then(() => harness.start(5)), HEALTHY],
  ['a node is cut off', ({ sim }) => sim.hub.partition([5], [1, 2, 3, 4]), NODE_5_IS_IMPAIRED],
  ['a disk is full', ({ sim }) => fillDisk(sim, 5), NODE_5_IS_IMPAIRED],
  [
    'a disk is stalled',
    (harness) => {
      harness.sim.node(5).isDiskStalled = true;
      return write(harness);
    },
    NODE_5_IS_IMPAIRED,
  ],
  [
    'a follower receives heartbeats but no entries',
    (harness) => {
      harness.sim.hub.faultModel = (_, to, { length }) => ({
        delays: to === 5 && length > 10_000 ? [] : [1],
        inOrder: false,
      });
      return write(harness);
    },
    NODE_5_IS_IMPAIRED,
  ],
  [
    'a replica has diverged',
    async (harness) => {
      await write(harness);
      await harness.runFor(2_000);
      const node = harness.sim.node(5);
      node.hasAlteredData = true;
      assert.ok(node.storage?.alterValue(node.multiRaft?.shardMap.shardOf('9')?.group ?? 0, '9'));
      await harness.runUntilDone(harness.cluster.check());
    },
    NODE_5_IS_IMPAIRED,
  ],
  ['two followers cannot reach each other', ({ sim }) => sim.hub.partition([3], [5]), { ...HEALTHY, needed: [4] }],
  [
    'the disks of a quorum are full',
    ({ sim }) => [4, 5].map((id) => fillDisk(sim, id)),
    { unavailable: 1, underReplicated: 1, unready: [4, 5], needed: [1, 2, 3, 4, 5] },
  ],
  ['all nodes of a shard are down', (harness) => harness.crash(3, 4, 5), SHARD_IS_GONE],
  [
    'no running node has ever heard of a shard',
    async (harness) => {
      // Without the flush, the nodes would learn of the shard by applying its split again.
      for (const { storage } of harness.sim.nodes) storage?.stateMachine.flush();
      await harness.runFor(15_000);
      await harness.crash(1, 2, 3, 4, 5);
      await harness.start(1, 2);
    },
    SHARD_IS_GONE,
  ],
];

for (const [name, inject, expected] of OUTAGES) {
  test(`the health signals describe the cluster when ${name}`, async () => {
    await using harness = await openCluster();
    await inject(harness);
    await harness.runFor(8_000);
    assert.deepEqual(await readSignals(harness), expected);
    harness.sim.node(5).isDiskStalled = false;
  });
}

test('a refusal names the node to wait for, and an unknown node is not called safe', async () => {
  await using harness = await ShardedHarness.open({ seed: 1, nodes: 3, splits: '' });
  const ask = (id: number) => harness.runUntilDone(harness.sim.kvNode(1).service.safeToStop(id));
  await harness.crash(3);
  await harness.runFor(5_000);
  const verdicts = [await ask(2), await ask(3), await ask(4)];
  assert.deepEqual(
    verdicts.map((verdict) => verdict.safe || verdict.waitFor),
    [[3], true, []],
  );
});

test('a node under a steady write load never fails the strict probe', async () => {
  await using harness = await ShardedHarness.open({ seed: 1, nodes: 3, splits: '5' });
  const { sim } = harness;
  await harness.runFor(2_000);
  sim.node(3).diskSlowdown = 30;
  for (const end = sim.time.now() + 3_000; sim.time.now() < end; await harness.runFor(10)) {
    await harness.runUntilDone(harness.client.put('9', 'x'));
    for (const id of sim.ids) assert.equal(sim.kvNode(id).service.notReplicatingReason, undefined);
  }
});
