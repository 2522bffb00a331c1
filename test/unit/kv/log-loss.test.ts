// A node that has lost part of its log takes no further part in its cluster, and the operator replaces it.
import assert from 'node:assert/strict';
import { mock, type TestContext, test } from 'node:test';
import { diagnose } from '../../../ts/doctor/diagnose.js';
import { META_GROUP } from '../../../ts/proto/frame.js';
import { nodeOf } from '../../../ts/proto/replica-ids.js';
import { loadAddon } from '../../../ts/storage/native.js';
import { goldenFile } from '../../support/golden.js';
import { assertMentions, goldenErrors, maskNumbers } from '../../support/messages.js';
import { get, LONG_WAIT_MS, open, replicaOf } from '../../support/scenarios/store-damage.js';
import { errorCodeOrKind, readFrame } from '../../support/simulated/frames.js';
import { ShardedHarness } from '../../support/simulated/sharded-harness.js';
import { FrameClient } from '../../support/simulated/simulation.js';

const goldenError = goldenErrors(goldenFile(import.meta.url));
const LOG_LOST = { code: 'ERAFT_LOG_LOST', retryable: false } as const;
/** After a split at '5', this shard has key 2. */
const SHARD = 2;
const FORCE = { force: true };

/** Saves a copy of the node's directory. Its peers then record an incarnation that the copy lacks. */
async function copyDirectory(harness: ShardedHarness, id: number): Promise<void> {
  await harness.sim.node(id).stop();
  harness.sim.node(id).copyDirectory();
  await harness.start(id);
  await harness.runFor(1_000);
}

async function startFromCopy(harness: ShardedHarness, id: number): Promise<void> {
  await harness.sim.node(id).stop();
  harness.sim.node(id).rollBack();
  await harness.start(id);
}

async function awaitFailure(harness: ShardedHarness, id: number) {
  const node = harness.sim.node(id);
  await harness.runUntil(() => node.failure !== null, `node ${id} to fail`, LONG_WAIT_MS);
  return node.failure ?? assert.fail();
}

async function corruptLog(harness: ShardedHarness, id: number): Promise<void> {
  await harness.crash(id);
  assert.notEqual(harness.sim.node(id).injectBitRot(1), '');
  await assert.rejects(harness.start(id), LOG_LOST);
}

async function rollBack(harness: ShardedHarness, id: number): Promise<void> {
  await startFromCopy(harness, id);
  assert.equal((await awaitFailure(harness, id)).code, LOG_LOST.code);
  await harness.crash(id);
}

/** Each makes node 3, of which a copy has been saved, lose part of its log, and leaves it down. */
const LOSSES: Record<string, (harness: ShardedHarness, t: TestContext) => Promise<void>> = {
  'a corrupt log': (harness) => corruptLog(harness, 3),
  'a rollback to a copy of the stopped node': (harness) => rollBack(harness, 3),
  async 'a rollback to a snapshot of the running node'(harness, t) {
    // A simulated disk can be copied only while its node is down. A copy of a running node knows every incarnation.
    t.mock.method(loadAddon().Engine.prototype, 'hasIncarnation', () => true);
    await harness.runFor(1_500); // A ping reports the last write.
    await rollBack(harness, 3);
  },
};

for (const [loss, loseLog] of Object.entries(LOSSES))
  for (const splits of ['', '5'])
    test(`after ${loss}, a node elects no leader that lacks its writes, and is replaced; ${splits.length + 1} shards`, async (t) => {
      await using harness = await open(5001, { splits });
      const { cluster, sim } = harness;
      await copyDirectory(harness, 3);
      await harness.crash(2);
      await harness.runUntilDone(harness.textKv.put('2', 'acknowledged'));
      await loseLog(harness, t);

      // Node 1 has the only copy of the write, and no other node knows of the loss.
      await harness.crash(1);
      await harness.start(2);
      await assert.rejects(harness.start(3), LOG_LOST);
      await harness.runFor(LONG_WAIT_MS);
      assert.ok(sim.node(2).multiRaft?.replicas.every(({ leader }) => leader === 0));

      await harness.start(1);
      await harness.runUntilDone(cluster.replace(3, await harness.addNode()));
      await harness.crash(1);
      assert.equal(await get(harness, '2'), 'acknowledged');
    });

test('the errors of a corrupt log and of a rollback give the next steps, and name the peer that knew of it', async () => {
  await using harness = await open(5002);
  await copyDirectory(harness, 3);
  await harness.crash(2);
  harness.sim.node(2).injectBitRot(1);
  await assert.rejects(harness.start(2), goldenError('corrupt log', LOG_LOST.code, { mask: maskNumbers }));
  await startFromCopy(harness, 3);
  const failure = await awaitFailure(harness, 3);
  goldenError('rollback', LOG_LOST.code, { mask: maskNumbers, mentions: ['node 1', 'replace 3'] })(failure);
  await harness.crash(3);
  await assert.rejects(harness.start(3), { explanation: failure.explanation });
});

test('a rolled-back node whose disk is full stops at once, and fails only when it has recorded the rollback', async () => {
  await using harness = await open(5003, { splits: '5' });
  const node = harness.sim.node(3);
  await copyDirectory(harness, 3);
  await harness.crash(1, 2);
  await startFromCopy(harness, 3);
  const { replicas } = node.multiRaft ?? assert.fail();
  const { service } = harness.sim.kvNode(3);
  const failures = mock.fn();
  harness.sim.kvNode(3).ready().catch(failures);
  node.limitCapacity(1);
  await harness.start(1);
  await harness.runFor(LONG_WAIT_MS);
  assert.ok(replicas.length === 3 && replicas.every(({ isStopped }) => isStopped));
  assert.deepEqual([node.failure, failures.mock.callCount()], [null, 0]);
  assertMentions(service.status().problem ?? '', 'incarnation');
  assert.equal(
    errorCodeOrKind(new FrameClient(harness.sim).call(3, readFrame(['2'], { stale: true }))),
    'ERAFT_FAILED',
  );

  node.limitCapacity(-1);
  const failure = await awaitFailure(harness, 3);
  assert.deepEqual(failures.mock.calls[0]?.arguments, [failure]);
  await harness.crash(1, 3);
  await assert.rejects(harness.start(3), LOG_LOST);
});

/**
 * The nodes of the shard that loses its quorum when nodes 3 and 4 stop. Node 3 has a replica of the other shard. If it
 * has none of the unavailable one, its removal waits only for that shard's confirmation.
 */
const OUTAGES = {
  'both have its replicas': [1, 3, 4],
  'one has none of its replicas': [1, 4],
};
const STOPPED = [3, 4];

for (const [outage, nodes] of Object.entries(OUTAGES))
  for (const isRequested of [true, false])
    test(`while a shard lacks a quorum, stopped nodes stay members, and the other groups regain their redundancy; ${outage}, ${isRequested ? 'on request' : 'automatically'}`, async () => {
      const options = { limits: isRequested ? {} : { replaceAfterMs: 5_000 } };
      await using harness = await open(5004, { nodes: 5, splits: '', options });
      const { cluster, sim } = harness;
      await harness.runUntilDone(cluster.split('5', FORCE));
      await harness.runUntilDone(cluster.move(SHARD, nodes, FORCE));
      await harness.runUntilDone(cluster.move(SHARD + 1, [1, 2, 3], FORCE));
      for (const id of STOPPED) await corruptLog(harness, id);
      for (const id of STOPPED) {
        const successor = await harness.addNode();
        if (isRequested) cluster.replace(id, successor, { timeoutMs: LONG_WAIT_MS }).catch(() => undefined);
      }
      const hasRunningVoters = (group: number, count: number): boolean => {
        const { voters, isJoint } = replicaOf(harness, 1, group).latestConf;
        return !isJoint && voters.length === count && voters.every((id) => sim.node(nodeOf(id)).running);
      };
      const isRedundant = () => hasRunningVoters(SHARD + 1, 3) && hasRunningVoters(META_GROUP, 5);
      await harness.runUntil(isRedundant, 'the new voters', 30_000);

      await harness.runFor(LONG_WAIT_MS);
      assert.ok(STOPPED.every((id) => replicaOf(harness, 1).conf.members.has(id)));
      const { findings } = diagnose(await harness.runUntilDone(harness.client.status()));
      const remedies = findings.filter(({ code }) => code === 'shards-down' || code === 'node-unreachable');
      assert.equal(remedies.length, 3);
      for (const { remedy } of remedies) assert.match(remedy, /Keep (its|their) data director/);
    });

test('the doctor explains why a successor receives no shard while another shard has no running replica', async () => {
  // Nothing has been flushed, so the successor replays the first split, which gives it an outdated copy of all keys.
  await using harness = await ShardedHarness.open({ seed: 5005, nodes: 4, splits: '5' });
  const { cluster } = harness;
  await harness.runUntilDone(cluster.move(SHARD, [1, 2, 3], FORCE));
  await harness.runUntilDone(cluster.move(SHARD + 1, [3], FORCE));
  await corruptLog(harness, 3);
  const successor = await harness.addNode();
  await harness.runFor(1_000);
  cluster.move(SHARD, [1, 2, successor], { ...FORCE, timeoutMs: 1_000 }).catch(() => undefined);
  await harness.runFor(LONG_WAIT_MS);
  const status = await harness.runUntilDone(harness.client.status());
  // The move also waits if node 3 runs, but without its replica.
  const replicaFaults = [{ shard: SHARD + 1, cause: 'notCreated' }] as const;
  const withoutReplica = { ...(status.nodes[0] ?? assert.fail()), id: 3, replicaFaults };
  const findingFor = (changes: Partial<typeof status>) =>
    diagnose({ ...status, ...changes }).findings.find(({ code }) => code === 'shards-moving');
  for (const nodes of [status.nodes, status.nodes.map((node) => (node.id === 3 ? withoutReplica : node))]) {
    const finding = findingFor({ nodes });
    assert.equal(finding?.severity, 'warning');
    assertMentions(finding.summary, `node ${successor}`, `shard ${SHARD + 1}`);
    assert.equal(finding.remedy.includes('node 3'), nodes === status.nodes, 'only a node that is down can be started');
  }
  // A learner may not have created its replica.
  const shards = status.shards?.map((shard) => (shard.id === SHARD + 1 ? { ...shard, learners: [4] } : shard)) ?? [];
  assert.equal(findingFor({ shards })?.severity, 'warning');
  await harness.runUntilDone(cluster.move(SHARD, [1, 2, 4], FORCE));
});
