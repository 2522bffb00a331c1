// An operator's change must not depend on the request that started it, nor on the leader that received it.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { formatStatus } from '../../../../ts/cli/commands/status.js';
import type { Cluster } from '../../../../ts/client/admin/cluster.js';
import { decodeGroupConf, isDecommissioning } from '../../../../ts/proto/group-conf.js';
import { isRaftFrame } from '../../../../ts/transport/memory-network.js';
import { decodeRaftMessages } from '../../../simulation/invariant-checker.js';
import { MemoryTarget } from '../../../support/memory-target.js';
import { ShardedHarness, type ShardedHarnessOptions } from '../../../support/simulated/sharded-harness.js';

const [META, SHARD] = [1, 2];
const SHORT = { timeoutMs: 300 };
const TIMEOUT = { code: 'ERAFT_TIMEOUT' };

const multiRaftOf = ({ sim }: ShardedHarness, node = 2) =>
  sim.node(node).multiRaft ?? assert.fail(`node ${node} is down`);
const confOf = (harness: ShardedHarness, node?: number) => multiRaftOf(harness, node).membership.conf;
const shardOf = (harness: ShardedHarness) => multiRaftOf(harness).shardMap.find(SHARD) ?? assert.fail();
const nodesOf = (harness: ShardedHarness): string => shardOf(harness).nodes.toSorted().join();
const statusOf = (harness: ShardedHarness) => harness.runUntilDone(harness.client.status());

/** Opens three voters, and node 4 as a learner. `SHARD` is pinned to the voters, and node 1 leads. */
async function open(options: ShardedHarnessOptions['options'] = {}): Promise<ShardedHarness> {
  const harness = await ShardedHarness.open({ seed: 6301, nodes: 3, splits: '5', options });
  await harness.runUntilDone(harness.cluster.move(SHARD, [1, 2, 3]));
  await harness.addNode();
  await harness.runUntilDone(harness.textKv.put('2', 'b'));
  await harness.runUntilDone(harness.cluster.lead(1));
  await harness.runUntilDone(harness.cluster.lead(1, { shard: SHARD }));
  await harness.waitForStablePlacement();
  return harness;
}

/** Drops the Raft messages of one group. Returns a function that ends the fault. */
function blockGroup({ sim }: ShardedHarness, blocked: number): () => void {
  sim.hub.faultModel = (_from, _to, frame) => {
    const isDropped = isRaftFrame(frame) && [...decodeRaftMessages(frame)].some(({ group }) => group === blocked);
    return { delays: isDropped ? [] : [1], inOrder: true };
  };
  return () => {
    sim.hub.faultModel = null;
  };
}

async function makeShardLeaderless(harness: ShardedHarness): Promise<() => void> {
  const unblock = blockGroup(harness, SHARD);
  harness.textKv.put('1', 'wakes the shard').catch(() => undefined);
  await harness.runFor(3_000);
  return unblock;
}

async function divergeAndStall(harness: ShardedHarness): Promise<() => void> {
  const node = harness.sim.node(3);
  node.hasAlteredData = true;
  assert.equal(node.storage?.alterValue(SHARD, '2'), true);
  assert.deepEqual((await harness.runUntilDone(harness.cluster.check({ shard: SHARD })))[0]?.diverged, [3]);
  node.isDiskStalled = true;
  return () => {
    node.isDiskStalled = false;
  };
}

interface Operation {
  readonly start: (cluster: Cluster) => Promise<unknown>;
  readonly isDone: (harness: ShardedHarness) => boolean;
  /** Keeps the operation from finishing, until the result is called. Absent for a setting, which is one log entry. */
  readonly delay?: (harness: ShardedHarness) => Promise<() => void>;
}

/** Every method needs a row, or a reason why it has none. */
const OPERATIONS: Record<keyof Cluster, Operation | 'changes nothing' | 'is one write' | 'is repeated by its node'> = {
  remove: { delay: makeShardLeaderless, start: (c) => c.remove(3, SHORT), isDone: (h) => !confOf(h).members.has(3) },
  replace: {
    delay: makeShardLeaderless,
    start: (c) => c.replace(3, 4, SHORT),
    isDone: (h) => !confOf(h).members.has(3),
  },
  split: { delay: makeShardLeaderless, start: (c) => c.split('3', SHORT), isDone: (h) => shardOf(h).end === '3' },
  move: {
    delay: makeShardLeaderless,
    start: (c) => c.move(SHARD, [1, 2, 4], SHORT),
    isDone: (h) => nodesOf(h) === '1,2,4',
  },
  lead: {
    delay: makeShardLeaderless,
    start: (c) => c.lead(3, { ...SHORT, shard: SHARD }),
    isDone: (h) => shardOf(h).leader === 3,
  },
  rebuild: {
    delay: divergeAndStall,
    start: (c) => c.rebuild(SHARD, 3, SHORT),
    isDone: (h) => shardOf(h).verdict?.diverged.length === 0,
  },
  setVoters: { start: (c) => c.setVoters(5, SHORT), isDone: (h) => confOf(h).voters === 5 },
  setReadLease: { start: (c) => c.setReadLease(500, SHORT), isDone: (h) => confOf(h).readLeaseMs === 500 },
  setSplitLimits: {
    start: (c) => c.setSplitLimits({ load: 777 }, SHORT),
    isDone: (h) => confOf(h).splitLimits?.load === 777,
  },
  setCostBudgets: {
    start: (c) => c.setCostBudgets({ restricted: 2 ** 25 }, SHORT),
    isDone: (h) => confOf(h).costBudgets?.restricted === 2 ** 25,
  },
  setBackup: { start: (c) => c.setBackup({ target: '/memory' }, SHORT), isDone: (h) => confOf(h).backup !== undefined },
  setReplicas: {
    start: (c) => c.setReplicas(5, SHORT),
    isDone: (h) => multiRaftOf(h).shardMap.shardOf('7')?.nodes.length === 4,
  },
  release: 'is one write',
  cancelRemoval: 'is one write',
  join: 'is repeated by its node',
  controlBackup: 'is one write',
  backupNow: 'changes nothing',
  nodes: 'changes nothing',
  shards: 'changes nothing',
  events: 'changes nothing',
  backupStatus: 'changes nothing',
  check: 'changes nothing',
};
const ROWS = Object.entries(OPERATIONS).flatMap(([name, row]) => (typeof row === 'string' ? [] : { name, ...row }));

for (const { name, start, isDone, delay } of ROWS) {
  if (delay === undefined) continue;
  test(`${name} finishes although its request has timed out and all voters have restarted`, async () => {
    await using harness = await open();
    const resume = await delay(harness);
    await assert.rejects(harness.runUntilDone(start(harness.cluster)), TIMEOUT);
    assert.equal(isDone(harness), false);
    await harness.crash(1, 2, 3);
    await harness.start(1, 2, 3);
    resume();
    await harness.runUntil(() => multiRaftOf(harness).shardMap.find(SHARD)?.leader !== undefined, 'a leader');
    await harness.runUntil(() => isDone(harness), `${name} to finish`, 30_000);
  });
}

test('settings take effect although their requests time out behind another change', async () => {
  const target = new MemoryTarget();
  await using harness = await open({ environment: { openBackupTarget: () => target } });
  target.intercept = () => harness.sleep(2 * SHORT.timeoutMs);
  const settings = ROWS.filter(({ delay }) => delay === undefined);
  const unblock = blockGroup(harness, META);
  await harness.runUntilDone(Promise.all(settings.map(({ start }) => assert.rejects(start(harness.cluster), TIMEOUT))));
  await harness.runFor(50);
  unblock();
  for (const { name, isDone } of settings) await harness.runUntil(() => isDone(harness), name, 10_000);
});

// The request for a 'waiting' split is still open. That for a 'stored' split has timed out.
for (const [kind, callOptions] of [
  ['waiting', { timeoutMs: 30_000 }],
  ['stored', SHORT],
] as const)
  test(`a ${kind} split that a later one overtakes creates a shard with a higher id than its parent`, async () => {
    await using harness = await ShardedHarness.open({ seed: 6306, nodes: 1, splits: '5' });
    const multiRaft = harness.sim.node(1).multiRaft ?? assert.fail();
    const shardAt = (key: string) => multiRaft.shardMap.shardOf(key) ?? assert.fail();
    const parent = multiRaft.replicas.find(({ groupId }) => groupId === shardAt('8').group) ?? assert.fail();
    const split = parent.split.bind(parent);
    parent.split = (key, ...rest) => (Buffer.from(key).toString() === '8' ? undefined : split(key, ...rest));
    const delayed = harness.cluster.split('8', callOptions).catch(() => undefined);
    await harness.runFor(3_000);
    await harness.runUntilDone(harness.cluster.split('7'));
    await harness.runUntil(() => shardAt('8').start === '8', 'the delayed split', 10_000);
    await harness.runUntilDone(delayed);
    assert.ok(shardAt('8').group > shardAt('7').group);
  });

test('the first split finishes although its request times out after its first step', async () => {
  await using harness = await ShardedHarness.open({ seed: 6302, nodes: 3, splits: '' });
  const unblock = blockGroup(harness, META);
  await assert.rejects(harness.runUntilDone(harness.cluster.split('5', SHORT)), TIMEOUT);
  await harness.runFor(50);
  unblock();
  await harness.runUntil(() => multiRaftOf(harness).shardMap.shards.length === 2, 'the split', 10_000);
});

test('the first split finishes although its leader fails between its two steps', async () => {
  await using harness = await ShardedHarness.open({ seed: 6305, nodes: 3, splits: '' });
  await harness.runUntilDone(harness.cluster.lead(1));
  const { lastIndex } = multiRaftOf(harness).metaReplica;
  const giveUp = new AbortController();
  const splitting = assert.rejects(harness.cluster.split('5', { signal: giveUp.signal }), { code: 'ERAFT_ABORTED' });
  await harness.runUntil(() => multiRaftOf(harness).metaReplica.lastIndex > lastIndex, 'the first step');
  giveUp.abort();
  await harness.crash(1);
  await harness.runUntilDone(splitting);
  await harness.runUntil(() => multiRaftOf(harness).shardMap.shardOf('5')?.start === '5', 'the split', 20_000);
});

test('a rebuild whose node is down also repairs the shards that are split off before it returns', async () => {
  await using harness = await open();
  const resumeDisk = await divergeAndStall(harness);
  resumeDisk();
  await harness.crash(3);
  await assert.rejects(harness.runUntilDone(harness.cluster.rebuild(SHARD, 3)), { code: 'ERAFT_BAD_REQUEST' });
  await harness.runUntilDone(harness.cluster.split('1', { force: true }));
  await harness.start(3);
  const isRepaired = (key: string) => multiRaftOf(harness).shardMap.shardOf(key)?.verdict?.diverged.length === 0;
  await harness.runUntil(() => ['0', '2'].every(isRepaired), 'both rebuilds', 60_000);
});

test('a decommissioning node shows in the status and on a new node, until a cancellation fails the waiting call', async () => {
  await using harness = await open();
  const { cluster } = harness;
  const resume = await makeShardLeaderless(harness);
  const removing = assert.rejects(cluster.remove(3), { code: 'ERAFT_BAD_REQUEST' });
  await harness.runFor(300);
  assert.match(formatStatus(await statusOf(harness)), /node 3 is decommissioning: shard 2\b/);
  assert.deepEqual((await harness.runUntilDone(cluster.nodes()))[2]?.decommission, { isForced: false });
  assert.ok(isDecommissioning(confOf(harness, await harness.addNode()), 3));
  await harness.runUntilDone(cluster.cancelRemoval(3));
  await harness.runUntilDone(removing);
  resume();
  await harness.runFor(5_000);
  assert.deepEqual([nodesOf(harness), (await statusOf(harness)).decommissioning], ['1,2,3', undefined]);
});

test('a node of the initial cluster learns of a removal from a snapshot', async () => {
  await using harness = await ShardedHarness.open({ seed: 6303, nodes: 3, splits: '' });
  const { membership } = multiRaftOf(harness);
  const { conf } = membership;
  const member = { ...(conf.members.get(3) ?? assert.fail()), decommission: { isForced: false } };
  const saved = membership.encodeWithSnapshotConf({ ...conf, members: new Map(conf.members).set(3, member) });
  assert.ok(isDecommissioning(decodeGroupConf(saved), 3));
});

test('a removal without force pauses while the node that should take over is down', async () => {
  await using harness = await open();
  const resume = await makeShardLeaderless(harness);
  await assert.rejects(harness.runUntilDone(harness.cluster.remove(3, SHORT)), TIMEOUT);
  await harness.crash(4, 1);
  await harness.start(1);
  resume();
  await harness.runFor(8_000);
  assert.equal(nodesOf(harness), '1,2,3');
  assert.equal((await statusOf(harness)).decommissioning?.[0]?.isPaused, true);
  await harness.start(4);
  await harness.runUntil(() => !confOf(harness).members.has(3), 'the removal', 30_000);
  await assert.rejects(harness.runUntilDone(harness.cluster.cancelRemoval(3)), { code: 'ERAFT_BAD_REQUEST' });
});

for (const [nodes, splits, force, code] of [
  [3, '', false, 'ERAFT_BAD_REQUEST'],
  [3, '5', true, 'ERAFT_BAD_REQUEST'],
  [5, '5', false, 'ERAFT_NEEDS_FORCE'],
] as const) {
  test(`a refused removal names the node that is down, and stores nothing: ${nodes} nodes, force ${force}`, async () => {
    await using harness = await ShardedHarness.open({ seed: 6304, nodes, splits });
    await harness.runUntilDone(harness.cluster.lead(1));
    await harness.crash(3);
    await harness.runFor(500);
    await assert.rejects(harness.runUntilDone(harness.cluster.remove(2, { force })), { code, message: /node 3\b/ });
    await harness.start(3);
    await harness.runFor(2_000);
    assert.deepEqual([confOf(harness, 1).members.size, (await statusOf(harness)).decommissioning], [nodes, undefined]);
  });
}
