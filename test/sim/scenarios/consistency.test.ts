// Consistency checks. `alter` changes the value 'b' of a key to 'c' on one replica, without a log entry.
//
// A check stores its *verdict* in the group's configuration. The verdict *marks* the replicas that have diverged.
import assert from 'node:assert/strict';
import { mock, test } from 'node:test';
import { EraftError } from '../../../ts/base/errors.js';
import type { ShardCheck } from '../../../ts/client/admin/cluster.js';
import { diagnose } from '../../../ts/doctor/diagnose.js';
import { revisionProbeFrame } from '../../../ts/kv/revision-probe.js';
import { encodeChangeRequest } from '../../../ts/proto/change-frames.js';
import { META_GROUP } from '../../../ts/proto/frame.js';
import { SMALL_LOG } from '../../support/scenarios/shards/small-log.js';
import { holdMessages } from '../../support/scenarios/store-damage.js';
import { errorCodeOrKind, putFrame, readFrame } from '../../support/simulated/frames.js';
import { joinNode } from '../../support/simulated/membership.js';
import { ShardedHarness, type ShardedHarnessOptions } from '../../support/simulated/sharded-harness.js';
import { FrameClient } from '../../support/simulated/simulation.js';

const NO_KEY = new Uint8Array(0);

/** Opens three nodes, by default with a single shard, on which the keys 2 and 7 have the value 'b'. */
async function open(seed: number, options: Partial<ShardedHarnessOptions> = {}): Promise<ShardedHarness> {
  const harness = await ShardedHarness.open({ seed, nodes: 3, splits: '', ...options });
  for (const key of '27') await harness.runUntilDone(harness.textKv.put(key, 'b'));
  await harness.runFor(200);
  return harness;
}

function replicaOf({ sim }: ShardedHarness, node: number, group = META_GROUP) {
  return sim.node(node).multiRaft?.find(group) ?? assert.fail(`node ${node} has no replica of group ${group}`);
}

function shardOf({ sim }: ShardedHarness, key: string): number {
  return sim.node(1).multiRaft?.shardMap.shardOf(key)?.group ?? assert.fail(`no shard has the key ${key}`);
}

function alter(harness: ShardedHarness, node: number, key: string): void {
  harness.sim.node(node).hasAlteredData = true;
  assert.equal(harness.sim.node(node).storage?.alterValue(shardOf(harness, key), key), true);
}

const summarize = ({ shard, outcome, diverged }: ShardCheck): string => `${shard} ${outcome} ${diverged}`.trim();

async function check(harness: ShardedHarness, timeoutMs?: number): Promise<string[]> {
  return (await harness.runUntilDone(harness.cluster.check({ timeoutMs }))).map(summarize);
}

async function consistencyStatus(harness: ShardedHarness) {
  return (await harness.runUntilDone(harness.client.status())).consistency ?? assert.fail('no consistency status');
}

/** Returns the response of one particular node to a stale read. */
function staleRead({ sim }: ShardedHarness, node: number, key: string): string {
  return JSON.stringify(new FrameClient(sim).call(node, readFrame([key], { stale: true })));
}

/** Counts the calls with which a node reads from its own state machine. */
function countLocalReads({ sim }: ShardedHarness, node: number): { count: number } {
  const { stateMachine, snapshots } = sim.node(node).storage ?? assert.fail();
  const spies = [
    ...(['read', 'scan', 'readChanges'] as const).map((method) => mock.method(stateMachine, method)),
    ...(['openStream', 'openSnapshot'] as const).map((method) => mock.method(snapshots, method)),
  ];
  return {
    get count() {
      return spies.reduce((sum, spy) => sum + spy.mock.callCount(), 0);
    },
  };
}

async function backupOn(harness: ShardedHarness, node: number): Promise<Buffer> {
  const read = async (): Promise<Buffer> => {
    const chunks: Uint8Array[] = [];
    for await (const chunk of harness.sim.kvNode(node).service.backup(() => true)) chunks.push(chunk);
    return Buffer.concat(chunks);
  };
  return await harness.runUntilDone(read());
}

test('replicas that are being written to are compared at the same index, and agree', async () => {
  await using harness = await open(7101, { nodes: 4, splits: '5' });
  let isWriting = true;
  const writers = [...'19'].map(async (key) => {
    while (isWriting) await harness.textKv.increment(`${key}-count`);
  });
  assert.deepEqual(await check(harness), ['1 consistent', '2 consistent', '3 consistent']);
  isWriting = false;
  await harness.runUntilDone(Promise.all(writers));
  assert.notEqual((await consistencyStatus(harness)).checkedAtMs, null);
});

test('a diverged follower is reported, serves nothing even after a restart, and is rebuilt', async () => {
  await using harness = await open(7102);
  const { sim, cluster } = harness;
  await harness.runUntilDone(cluster.lead(1));
  alter(harness, 3, '2');
  assert.notEqual(staleRead(harness, 3, '2'), staleRead(harness, 2, '2'));
  assert.deepEqual(await check(harness), ['1 diverged 3']);
  const status = await harness.runUntilDone(harness.client.status());
  assert.deepEqual(status.consistency?.mismatches, [{ shard: 1, diverged: [3], isDisputed: false }]);
  assert.equal(diagnose(status).findings[0]?.code, 'replica-diverged');

  await harness.crash(3);
  await harness.start(3);
  assert.equal(sim.kvNode(3).service.cachedReads.tryRead('2', /* isLinearizable */ false), null);
  assert.equal(staleRead(harness, 3, '2'), staleRead(harness, 2, '2'));
  assert.throws(() => sim.kvNode(3).service.snapshots.compact(), { code: 'ERAFT_UNAVAILABLE' });
  const reads = countLocalReads(harness, 3);
  assert.ok((await backupOn(harness, 3)).length > 0);
  const frames = new FrameClient(sim);
  const watchRequest = {
    group: 1,
    position: 0,
    kinds: 0xff,
    pageBytes: 1024,
    keysOnly: false,
    longPoll: false,
  };
  const watchFrame = encodeChangeRequest({ ...watchRequest, first: NO_KEY, end: NO_KEY });
  const scanFrame = revisionProbeFrame(
    1,
    { first: NO_KEY, end: NO_KEY },
    { linearizable: false, minRevision: 0 },
    1_000,
  );
  // The kind 'other' is a reply that is not an error: node 3 has forwarded the request instead of reading its replica.
  for (const frame of [watchFrame, scanFrame])
    assert.equal(errorCodeOrKind(frames.call(3, Buffer.from(frame))), 'other');
  assert.equal(reads.count, 0);

  const { archive, check: result } = await harness.runUntilDone(cluster.rebuild(1, 3));
  assert.match(archive ?? '', /^diverged\/00000001-.*\.snap$/);
  assert.equal(summarize(result), '1 consistent');
  await harness.runUntil(() => !replicaOf(harness, 3).isDiverged, 'node 3 to serve again');
  assert.equal(staleRead(harness, 3, '2'), staleRead(harness, 2, '2'));
  assert.deepEqual((await consistencyStatus(harness)).mismatches, []);
  assert.equal((await harness.runUntilDone(cluster.rebuild(1, 3))).archive, undefined);
});

test('two requests for the same rebuild both receive its outcome, and the later poll starts no new rebuild', async () => {
  await using harness = await open(7102);
  await harness.runUntilDone(harness.cluster.lead(1));
  alter(harness, 3, '2');
  const { consistencyChecker } = harness.sim.node(1).multiRaft ?? assert.fail();
  const poll = (id: number) => consistencyChecker.poll(replicaOf(harness, 1), { type: 'rebuild', id, node: 3 });
  let reply = poll(1);
  poll(2);
  await harness.runUntil(() => {
    if (reply?.check === undefined) reply = poll(1);
    return reply?.check !== undefined;
  }, 'the rebuild');
  assert.deepEqual(await check(harness, 5_000), ['1 consistent'], 'the unfetched outcome delays no other request');
  assert.deepEqual(poll(2), reply);
});

test('a diverged leader transfers leadership, and withholds the results of its writes', async () => {
  await using harness = await open(7103);
  const { sim, cluster } = harness;
  await harness.runUntilDone(cluster.lead(3));
  alter(harness, 3, '2');
  const checking = harness.cluster.check();
  const frames = new FrameClient(sim);
  let lastRequest = 0;
  // A write follows the previous one closely, so that the last one is still in flight when the verdict is appended.
  await harness.runUntil(() => {
    if (replicaOf(harness, 3).isDiverged) return true;
    lastRequest = frames.send(3, putFrame([{ key: 'k', value: 'v' }]));
    return false;
  }, 'the verdict');
  assert.deepEqual((await harness.runUntilDone(checking)).map(summarize), ['1 diverged 3']);
  assert.equal(errorCodeOrKind(frames.responses.get(lastRequest) ?? assert.fail()), 'ERAFT_OUTCOME_UNKNOWN');
  assert.notEqual(sim.waitForLeader(), 3);
  assert.equal(await harness.runUntilDone(harness.textKv.get('2')), 'b');
  assert.equal(replicaOf(harness, sim.leader()).transferLeadership(3), false);
});

test('a diverged replica keeps voting, and when it has to be elected it only brings a follower up to date', async () => {
  await using harness = await open(7104);
  const { sim, cluster, textKv } = harness;
  await harness.runUntilDone(cluster.lead(1));
  alter(harness, 3, '2');
  await check(harness);
  await harness.crash(2);
  await harness.runUntilDone(textKv.put('only-on-1-and-3', 'v'));
  for (const from of [undefined, 1])
    await assert.rejects(harness.runUntilDone(cluster.rebuild(1, 3, { from })), { code: 'ERAFT_BAD_REQUEST' });
  await harness.crash(1);
  const reads = countLocalReads(harness, 3);
  await harness.start(2);
  await harness.runUntil(() => sim.node(3).raft?.role === 'leader', 'node 3 to win with the longer log');
  const frames = new FrameClient(sim);
  const response = frames.call(3, readFrame(['2', 'only-on-1-and-3']));
  assert.deepEqual(response.kind === 'values' && response.values, ['b', 'v']);
  assert.deepEqual([sim.leader(), reads.count], [2, 0]);
});

test('a diverged leader sends no snapshot, even to a follower that needs one', async () => {
  await using harness = await open(7105, { options: SMALL_LOG });
  const { sim, cluster, textKv } = harness;
  await harness.runUntilDone(cluster.lead(1));
  alter(harness, 3, '2');
  await check(harness);
  await harness.crash(2);
  const { lastIndex } = replicaOf(harness, 1).inspect().raft;
  while (replicaOf(harness, 3).inspect().raft.firstIndex <= lastIndex + 1) {
    await harness.runUntilDone(textKv.put('k', 'v'.repeat(8_000)));
    await harness.runFor(100);
  }
  await harness.crash(1);
  await harness.start(2);
  await harness.runUntil(() => replicaOf(harness, 3).inspect().raft.needsSnapshot(2), 'node 2 to need a snapshot');
  await harness.runFor(2_000);
  assert.equal(sim.kvNode(2).metrics().snapshotReceivedBytes, 0);
  await harness.start(1);
  assert.equal(await harness.runUntilDone(textKv.get('2')), 'b');
});

test('both halves of a split inherit the mark, and a shard is rebuilt while it is written to', async () => {
  await using harness = await open(7106, { splits: '5' });
  const { cluster, textKv } = harness;
  alter(harness, 3, '7');
  assert.deepEqual(await check(harness), ['1 consistent', '2 consistent', '3 diverged 3']);
  await harness.runUntilDone(cluster.split('6'));
  await harness.runFor(500);
  assert.deepEqual(
    [3, 4].map((group) => replicaOf(harness, 3, group).isDiverged),
    [true, true],
  );
  assert.deepEqual(await check(harness), ['1 consistent', '2 consistent', '3 consistent', '4 diverged 3']);
  // Neither a preference nor a move can make the shard depend on the diverged replica.
  for (const change of [
    () => cluster.lead(3, { shard: 4, timeoutMs: 1_000 }),
    () => cluster.move(4, [3], { timeoutMs: 1_000, force: true }),
  ])
    await assert.rejects(harness.runUntilDone<unknown>(change()), { code: 'ERAFT_TIMEOUT' });
  await harness.runUntilDone(cluster.release(4));
  assert.deepEqual(
    (await harness.runUntilDone(textKv.getEntries(['2', '7']))).map((entry) => entry?.value),
    ['b', 'b'],
  );
  let count = 0;
  let isWriting = true;
  const writer = (async () => {
    while (isWriting) assert.equal((await textKv.increment('8')).value, ++count);
  })();
  assert.equal(summarize((await harness.runUntilDone(cluster.rebuild(4, 3))).check), '4 consistent');
  isWriting = false;
  await harness.runUntilDone(writer);
});

test('a split during a check makes it start again, so that the new shard is checked too', async () => {
  await using harness = await open(7107, { splits: '5' });
  alter(harness, 3, '7');
  const slowNode = harness.sim.node(3);
  const digests = mock.method(slowNode.storage?.snapshots ?? assert.fail(), 'startDigest');
  slowNode.isDiskStalled = true;
  const checking = harness.cluster.check({ shard: 3 });
  await harness.runUntil(() => digests.mock.callCount() > 0, 'the check to start');
  await harness.runUntilDone(harness.cluster.split('6'));
  slowNode.isDiskStalled = false;
  assert.deepEqual((await harness.runUntilDone(checking)).map(summarize), ['3 consistent']);
  assert.deepEqual(await check(harness), ['1 consistent', '2 consistent', '3 consistent', '4 diverged 3']);
});

test('if no quorum agrees, all replicas keep serving, and only the operator chooses the data', async () => {
  await using harness = await open(7108);
  const { cluster, textKv } = harness;
  await harness.runUntilDone(cluster.lead(1));
  alter(harness, 2, '2');
  alter(harness, 3, '7');
  assert.deepEqual(await check(harness), ['1 disputed']);
  assert.equal(diagnose(await harness.runUntilDone(harness.client.status())).findings[0]?.code, 'replicas-disputed');
  assert.match(staleRead(harness, 2, '2'), /"c"/);
  await assert.rejects(harness.runUntilDone(cluster.rebuild(1, 2)), { code: 'ERAFT_BAD_REQUEST' });
  assert.equal(summarize((await harness.runUntilDone(cluster.rebuild(1, 2, { from: 1 }))).check), '1 diverged 3');
  assert.equal(summarize((await harness.runUntilDone(cluster.rebuild(1, 3))).check), '1 consistent');
  assert.equal(await harness.runUntilDone(textKv.get('7')), 'b');
});

test('a rebuild from a trusted node fails when that node is down, and does not resume by itself', async () => {
  await using harness = await open(7115);
  const { sim, cluster } = harness;
  await harness.runUntilDone(cluster.lead(1));
  alter(harness, 2, '2');
  alter(harness, 3, '7');
  const rebuilding = assert.rejects(cluster.rebuild(1, 2, { from: 1 }), { code: 'ERAFT_BAD_REQUEST' });
  await harness.runUntil(() => replicaOf(harness, 1).inspect().raft.forcedSnapshotIndex(2) > 0, 'the snapshot');
  await harness.runUntil(() => sim.node(3).raft?.lastIndex === sim.node(1).raft?.lastIndex, 'the no-op entry');
  await harness.crash(1);
  await harness.runUntil(() => sim.leader() === 3, 'node 3 to lead');
  await harness.runUntilDone(rebuilding);
  assert.deepEqual(await check(harness), ['1 disputed']);
  await harness.start(1);
  await harness.runFor(30_000);
  assert.deepEqual(await check(harness), ['1 disputed']);
});

test('the trusted node keeps the leadership during a rebuild, although the placement prefers another leader', async () => {
  await using harness = await open(7123, { splits: '5' });
  const { cluster, sim } = harness;
  const shard = shardOf(harness, '7');
  await harness.runUntilDone(harness.textKv.put('8', 'b'));
  await harness.runUntilDone(cluster.lead(1, { shard }));
  await harness.runFor(200);
  alter(harness, 2, '7');
  alter(harness, 3, '8');
  sim.node(2).diskSlowdown = 100;
  const { term } = replicaOf(harness, 1, shard);
  const rebuilding = cluster.rebuild(shard, 2, { from: 1 });
  const isStored = () => replicaOf(harness, 1, shard).conf.members.get(2)?.rebuild !== undefined;
  await harness.runUntil(isStored, 'the stored request');
  cluster.lead(3, { shard }).catch(() => undefined);
  assert.equal(summarize((await harness.runUntilDone(rebuilding)).check), `${shard} diverged 3`);
  assert.equal(replicaOf(harness, 1, shard).term, term);
});

test('the trusted node gives up the leadership on request while the node to rebuild is down', async () => {
  await using harness = await open(7124, { splits: '5' });
  const { cluster } = harness;
  const shard = shardOf(harness, '7');
  await harness.runUntilDone(cluster.lead(1, { shard }));
  alter(harness, 2, '7');
  using reports = holdMessages(({ type }) => type === 'replicaTaskReport');
  cluster.rebuild(shard, 2, { from: 1 }).catch(() => undefined);
  await harness.runUntil(() => reports.count() > 0, 'the check before the rebuild');
  await harness.crash(1, 2);
  reports.release();
  await harness.start(1);
  for (const leader of [1, 3]) await harness.runUntilDone(cluster.lead(leader, { shard }));
  assert.equal(replicaOf(harness, 3, shard).conf.members.get(2)?.rebuild?.from, 1);
});

test('a rebuild copies the data of the trusted node, although another node has taken over the leadership', async () => {
  await using harness = await open(7119);
  const { sim, cluster } = harness;
  await harness.runUntilDone(cluster.lead(1));
  alter(harness, 2, '2');
  alter(harness, 3, '7');
  const lastIndex = sim.node(1).raft?.lastIndex ?? assert.fail();
  const rebuilding = cluster.rebuild(1, 2, { from: 1 });
  await harness.runUntil(() => replicaOf(harness, 1).commitIndex > lastIndex, 'the stored request');
  replicaOf(harness, 1).transferLeadership(3);
  await harness.runUntil(() => sim.leader() === 3, 'node 3 to lead');
  await harness.runUntilDone(rebuilding);
  assert.deepEqual(await check(harness), ['1 diverged 3']);
});

test('a rebuild does not copy the data of a leader that has diverged since the last check', async () => {
  for (const nodes of [3, 5]) {
    await using harness = await open(7116, { nodes });
    await harness.runUntilDone(harness.cluster.lead(1));
    alter(harness, 3, '2');
    await check(harness);
    alter(harness, 1, '7');
    const rebuilding = harness.runUntilDone(harness.cluster.rebuild(1, 3));
    // Of five voters, three still agree, and one of them takes over.
    if (nodes === 5) assert.equal(summarize((await rebuilding).check), '1 diverged 1');
    else await assert.rejects(rebuilding, { code: 'ERAFT_BAD_REQUEST' });
  }
});

test('a shard that shrinks loses its diverged replicas first', async () => {
  await using harness = await open(7117, { nodes: 5 });
  await harness.runUntilDone(harness.cluster.lead(1));
  for (const node of [2, 3]) for (const key of '27') alter(harness, node, key);
  assert.deepEqual(await check(harness), ['1 diverged 2,3']);
  await harness.runUntilDone(harness.cluster.split('5', { force: true }));
  const shards = () => harness.sim.node(1).multiRaft?.shardMap.shards ?? [];
  await harness.runUntil(() => shards().every(({ nodes }) => nodes.length === 3), 'three replicas');
  for (const { verdict } of shards()) assert.deepEqual(verdict?.diverged, []);
  assert.equal(await harness.runUntilDone(harness.textKv.get('7')), 'b');
});

test('diverged replicas that have become a quorum stay out of service, and are rebuilt from the good one', async () => {
  await using harness = await open(7118, { nodes: 5 });
  const { cluster } = harness;
  await harness.runUntilDone(cluster.lead(1));
  for (const node of [2, 3]) alter(harness, node, '2');
  await check(harness);
  for (const node of [4, 5]) await harness.runUntilDone(cluster.remove(node, { force: true }));
  assert.deepEqual(await check(harness), ['1 diverged 2,3']);
  await assert.rejects(harness.runUntilDone(cluster.rebuild(1, 2)), { code: 'ERAFT_BAD_REQUEST' });
  assert.equal(summarize((await harness.runUntilDone(cluster.rebuild(1, 2, { from: 1 }))).check), '1 diverged 3');
  assert.equal(summarize((await harness.runUntilDone(cluster.rebuild(1, 3))).check), '1 consistent');
  assert.equal(await harness.runUntilDone(harness.textKv.get('2')), 'b');
});

test('a diverged learner is given no vote until it is rebuilt', async () => {
  await using harness = await open(7119, { options: { limits: { replaceAfterMs: 500, autopilotDelayMs: 0 } } });
  const { sim, cluster } = harness;
  await harness.runUntilDone(cluster.lead(1));
  await joinNode(sim, new FrameClient(sim));
  await harness.runFor(500);
  alter(harness, 4, '2');
  assert.deepEqual(await check(harness), ['1 diverged 4']);
  const voters = (): string => replicaOf(harness, 1).inspect().raft.conf.voters.join();
  await harness.crash(3);
  await harness.runFor(1_500);
  await harness.runUntilDone(cluster.remove(3, { force: true }));
  assert.equal(voters(), '1,2');
  await harness.runUntilDone(cluster.rebuild(1, 4));
  await harness.runUntil(() => voters() === '1,2,4', 'node 4 to vote');
});

test('a rebuild stops when the shard needs the replica for its quorum, and is repeated with the same archive', async () => {
  await using harness = await open(7109);
  const { sim, cluster } = harness;
  await harness.runUntilDone(cluster.lead(1));
  alter(harness, 3, '2');
  await check(harness);
  const archives = mock.method(sim.node(3).storage?.snapshots ?? assert.fail(), 'archive');
  const rebuilding = cluster.rebuild(1, 3);
  await harness.runUntil(() => archives.mock.callCount() > 0, 'the archive');
  sim.node(2).isDiskStalled = true;
  await assert.rejects(harness.runUntilDone(rebuilding), { code: 'ERAFT_BAD_REQUEST' });
  await harness.runUntilDone(harness.textKv.put('k', 'v', { timeoutMs: 2_000 }));
  sim.node(2).isDiskStalled = false;
  await harness.runUntil(() => replicaOf(harness, 1).conf.members.get(3)?.rebuild === undefined, 'a retry', 30_000);
  assert.deepEqual([await check(harness), archives.mock.callCount()], [['1 consistent'], 1]);
});

test('a rebuild that times out behind a check is stored, and runs later', async () => {
  await using harness = await open(7122);
  const { cluster } = harness;
  await harness.runUntilDone(cluster.lead(1));
  alter(harness, 3, '2');
  using reports = holdMessages(({ type }) => type === 'replicaTaskReport');
  const checking = cluster.check();
  await harness.runUntil(() => reports.count() > 0, 'the check');
  await assert.rejects(harness.runUntilDone(cluster.rebuild(1, 3, { timeoutMs: 500 })), { code: 'ERAFT_TIMEOUT' });
  const isStored = () => replicaOf(harness, 1).conf.members.get(3)?.rebuild !== undefined;
  assert.ok(isStored());
  reports.release();
  await harness.runUntilDone(checking);
  await harness.runUntil(() => !isStored(), 'the rebuild', 30_000);
  assert.deepEqual(await check(harness), ['1 consistent']);
});

test('a rebuild waits while its diverged leader cannot hand over', async () => {
  await using harness = await open(7123, { nodes: 5 });
  await harness.runUntilDone(harness.cluster.lead(1));
  alter(harness, 3, '2');
  alter(harness, 1, '7');
  const transfers = mock.method(replicaOf(harness, 1).inspect().raft, 'transferLeadership', () => false).mock;
  const forcedSnapshots = mock.method(replicaOf(harness, 1), 'forceSnapshot').mock;
  const rebuilding = assert.rejects(harness.cluster.rebuild(1, 3, { from: 1 }), { code: 'ERAFT_BAD_REQUEST' });
  await harness.runFor(2_000);
  const { role, conf } = replicaOf(harness, 1);
  assert.deepEqual([role, conf.verdict?.diverged, forcedSnapshots.callCount()], ['leader', [1, 3], 0]);
  transfers.restore();
  await harness.runUntilDone(rebuilding);
});

test('a rebuild replaces no data that could not be archived', async () => {
  await using harness = await open(7120);
  const { sim, cluster } = harness;
  await harness.runUntilDone(cluster.lead(1));
  alter(harness, 3, '2');
  await check(harness);
  // The member never finishes the archive, and falls silent.
  const checker = sim.node(3).multiRaft?.consistencyChecker ?? assert.fail();
  const onMessage = checker.onControlMessage.bind(checker);
  const ignoreArchives: typeof onMessage = (from, message) => {
    if (message.type !== 'replicaTask' || message.task !== 'archive') onMessage(from, message);
  };
  mock.method(checker, 'onControlMessage', ignoreArchives);
  const forcedSnapshots = mock.method(replicaOf(harness, 1), 'forceSnapshot').mock;
  await assert.rejects(harness.runUntilDone(cluster.rebuild(1, 3)), { code: 'ERAFT_BAD_REQUEST' });
  assert.deepEqual([forcedSnapshots.callCount(), await check(harness)], [0, ['1 diverged 3']]);
});

test('a rebuild fails if its node stops before the snapshot arrives, and is repeated when the node returns', async () => {
  await using harness = await open(7121);
  const { cluster } = harness;
  await harness.runUntilDone(cluster.lead(1));
  alter(harness, 3, '2');
  const rebuilding = assert.rejects(cluster.rebuild(1, 3), { code: 'ERAFT_BAD_REQUEST' });
  await harness.runUntil(() => replicaOf(harness, 1).forcedSnapshotIndex(3) > 0, 'the snapshot');
  await harness.crash(3);
  await harness.runUntilDone(rebuilding);
  await harness.start(3);
  await harness.runUntil(() => replicaOf(harness, 1).conf.members.get(3)?.rebuild === undefined, 'a retry', 30_000);
  assert.deepEqual(await check(harness), ['1 consistent']);
});

test('a replica that learns of a check after it has passed the index is not compared', async () => {
  await using harness = await open(7113);
  await harness.runUntilDone(harness.cluster.lead(1));
  const checker = harness.sim.node(3).multiRaft?.consistencyChecker ?? assert.fail();
  const lostRequests = mock.method(checker, 'onControlMessage', () => undefined, { times: 1 });
  const checking = harness.cluster.check();
  await harness.runUntil(() => lostRequests.mock.callCount() > 0, 'the first request');
  await harness.runUntilDone(harness.textKv.put('k', 'v'));
  assert.deepEqual((await harness.runUntilDone(checking)).map(summarize), ['1 incomplete']);
});

test('a replica that receives the index of a check together with later entries stops at the index', async () => {
  await using harness = await open(7114);
  await harness.runUntilDone(harness.cluster.lead(1));
  // A follower applies only durable entries, so this one lags, and then learns of several at once.
  const slowNode = harness.sim.node(3);
  slowNode.isDiskStalled = true;
  await harness.runUntilDone(harness.textKv.put('before', 'v'));
  const stops = mock.method(replicaOf(harness, 3).inspect().applier, 'stopAt');
  const checking = harness.cluster.check();
  await harness.runUntil(() => stops.mock.callCount() > 0, 'the request');
  await harness.runUntilDone(harness.textKv.put('after', 'v'));
  await harness.runFor(200);
  slowNode.isDiskStalled = false;
  assert.deepEqual((await harness.runUntilDone(checking)).map(summarize), ['1 consistent']);
});

test('a node that is down makes the check incomplete, and is not marked', async () => {
  await using harness = await open(7110);
  await harness.crash(3);
  assert.deepEqual(await check(harness), ['1 incomplete']);
  assert.deepEqual(await consistencyStatus(harness), {
    checkedAtMs: null,
    ageMs: null,
    intervalMs: 7 * 24 * 3_600_000,
    mismatches: [],
  });
});

test('background checks cover quiescent shards, and are due on time although the cluster keeps restarting', async () => {
  await using harness = await open(7111, { splits: '5', options: { limits: { checkIntervalMs: 16_000 } } });
  const { sim } = harness;
  const statusOn1 = () => sim.kvNode(1).metrics().consistency;
  await harness.runUntil(() => statusOn1().checkedAtMs !== null, 'the first check');
  const { checkedAtMs } = statusOn1();
  alter(harness, 3, '7');
  for (let i = 0; statusOn1().mismatches.length === 0; i++) {
    assert.ok(i < 4, 'the mismatch must be found within the interval');
    await harness.crash(1, 2, 3);
    await harness.start(1, 2, 3);
    await harness.runFor(4_500);
    if (i === 0) assert.equal(statusOn1().checkedAtMs, checkedAtMs);
  }
  assert.deepEqual(statusOn1().mismatches, [{ shard: 3, diverged: [3], isDisputed: false }]);
});

test('a shard that cannot commit its verdict does not stop the background checks of other shards', async () => {
  await using harness = await open(7113, { nodes: 4, splits: '5', options: { limits: { checkIntervalMs: 16_000 } } });
  const { sim, cluster } = harness;
  await harness.runUntilDone(cluster.move(2, [1, 4], { force: true }));
  await harness.runUntilDone(cluster.move(3, [1, 2, 3], { force: true }));
  for (const shard of [2, 3]) await harness.runUntilDone(cluster.lead(1, { shard }));
  // Node 4 still answers heartbeats, so node 1 keeps leading shard 2. The verdict waits behind the move.
  sim.node(4).isDiskStalled = true;
  cluster.move(2, [1, 2, 4], { force: true, timeoutMs: 1_000 }).catch(() => undefined);
  await harness.runFor(20_000);
  alter(harness, 3, '7');
  const mismatches = () => sim.kvNode(1).metrics().consistency.mismatches;
  await harness.runUntil(() => mismatches().length > 0, 'the check of shard 3', 60_000);
  assert.deepEqual(mismatches(), [{ shard: 3, diverged: [3], isDisputed: false }]);
  assert.equal(replicaOf(harness, 1, 2).role, 'leader');
  sim.node(4).isDiskStalled = false;
});

test('a background digest works for at most 2% of the time', async () => {
  await using harness = await open(7112, { nodes: 1, options: { limits: { checkIntervalMs: 8_000 } } });
  const { sim } = harness;
  for (const key of 'abcd') await harness.runUntilDone(harness.client.put(key, new Uint8Array(1024 * 1024)));
  const { storage, multiRaft } = sim.node(1);
  assert.ok(storage !== null && multiRaft !== null);
  const steps: { start: number; end: number }[] = [];
  const advanceDigest = storage.snapshots.advanceDigest.bind(storage.snapshots);
  storage.snapshots.advanceDigest = (group, tag) => {
    const step = { start: sim.time.now(), end: 0 };
    steps.push(step);
    const handler = multiRaft.tags.release(tag);
    const timingTag = multiRaft.tags.register((...response) => {
      step.end = sim.time.now();
      handler?.(...response);
    });
    advanceDigest(group, timingTag);
  };
  await harness.runUntil(() => steps.length >= 4, 'a digest of several steps');
  for (const [i, { start, end }] of steps.slice(0, 3).entries())
    assert.ok(end > start && (end - start) / ((steps[i + 1]?.start ?? 0) - start) <= 0.0201);
});

test('disputed shards are not rebalanced, which would copy one replica and delete another', async () => {
  await using harness = await open(7120, { splits: '5' });
  for (const key of '38') await harness.runUntilDone(harness.textKv.put(key, 'b'));
  await harness.runFor(200);
  for (const key of '27') alter(harness, 2, key);
  for (const key of '38') alter(harness, 3, key);
  const disputed = ['1 consistent', '2 disputed', '3 disputed'];
  assert.deepEqual(await check(harness), disputed);
  await harness.addNode();
  await harness.runFor(3_000);
  assert.deepEqual(await check(harness), disputed);
  for (const { nodes } of (await harness.fetchShards()).shards) assert.deepEqual(nodes, [1, 2, 3]);
  await harness.runUntilDone(harness.cluster.move(2, [1, 2, 4]));
});

for (const departure of ['is lost', 'is removed'] as const) {
  test(`if a node of a disputed shard ${departure}, its replacement does not decide the dispute`, async () => {
    await using harness = await open(7122, { nodes: 4, splits: '5', options: { limits: { replaceAfterMs: 2_000 } } });
    const { cluster, sim } = harness;
    const shard = shardOf(harness, '7');
    const [bad = 0, good = 0, dead = 0] = sim.node(1).multiRaft?.shardMap.nodesOf(shard) ?? [];
    const nodesOfShard = () => sim.node(good).multiRaft?.shardMap.nodesOf(shard) ?? [];
    await harness.runUntilDone(cluster.lead(good));
    await harness.runUntilDone(cluster.lead(bad, { shard }));
    alter(harness, bad, '7');
    const copy = sim.ids.find((node) => !nodesOfShard().includes(node)) ?? assert.fail();
    sim.node(copy).hasAlteredData = true;
    await harness.crash(dead);
    assert.ok((await check(harness)).includes(`${shard} disputed`));
    if (departure === 'is removed') await harness.runUntilDone(cluster.remove(dead));
    await harness.runUntil(() => !nodesOfShard().includes(dead), 'the replacement of the replica');
    assert.ok((await check(harness)).includes(`${shard} disputed`));
    await harness.runUntilDone(cluster.lead(good, { shard }));
    const rebuilt = await harness.runUntilDone(cluster.rebuild(shard, bad, { from: good }));
    assert.equal(summarize(rebuilt.check), `${shard} diverged ${copy}`);
    assert.equal(summarize((await harness.runUntilDone(cluster.rebuild(shard, copy))).check), `${shard} consistent`);
    assert.equal(await harness.runUntilDone(harness.textKv.get('7')), 'b');
  });
}

test('a digest continues after the storage engine was too busy for one of its steps', async () => {
  await using harness = await open(7121);
  const { storage, multiRaft } = harness.sim.node(3);
  assert.ok(storage !== null && multiRaft !== null);
  const refuse = (_group: number, tag: number): void =>
    multiRaft.tags.release(tag)?.(new EraftError('ERAFT_OVERLOADED', 'injected'), NO_KEY, 0, 0);
  const refusals = mock.method(storage.snapshots, 'advanceDigest', refuse, { times: 2 }).mock;
  assert.deepEqual([await check(harness), refusals.callCount()], [['1 consistent'], 2]);
});

test('no vote moves during a dispute, and a replica that is marked during one is reported', async () => {
  await using harness = await open(7130, { options: { limits: { replaceAfterMs: 500, autopilotDelayMs: 0 } } });
  const { sim, cluster, client } = harness;
  await harness.runUntilDone(cluster.lead(1));
  alter(harness, 2, '2');
  alter(harness, 3, '7');
  assert.deepEqual(await check(harness), ['1 disputed']);
  await joinNode(sim, new FrameClient(sim));
  await harness.crash(3);
  await harness.runFor(4_000);
  assert.deepEqual(replicaOf(harness, 1).inspect().raft.conf.voters, [1, 2, 3]);

  // The doctor gets a modified status, in which the disputed shard also has a marked replica.
  const mismatches = [{ shard: 1, isDisputed: true, diverged: [2] }];
  const consistency = { ...(await consistencyStatus(harness)), mismatches };
  const { findings } = diagnose({ ...(await harness.runUntilDone(client.status())), consistency });
  assert.ok(findings.some(({ code }) => code === 'replica-diverged'));
});
