// A node that has no space to catch up must replace its store, although it leads shards whose writes never pause.
import assert from 'node:assert/strict';
import { mock, test } from 'node:test';
import { EraftError } from '../../../ts/base/errors.js';
import { MiB } from '../../../ts/base/limits.js';
import { nodeOf } from '../../../ts/proto/replica-ids.js';
import { SMALL_LOG } from '../../support/scenarios/shards/small-log.js';
import {
  dropEntries,
  holdMessages,
  LONG_WAIT_MS,
  REPAIR_TIMEOUT_MS,
  replicaOf,
} from '../../support/scenarios/store-damage.js';
import { ShardedHarness } from '../../support/simulated/sharded-harness.js';

/** The shard of key 1, in which node 1 falls behind. */
const LARGE_SHARD = 2;
/** Node 1 leads these shards. Each has one of the keys. */
const BUSY_KEYS = ['3', '7'];
const FORCE = { force: true };

const shardOf = ({ sim }: ShardedHarness, key: string) =>
  sim.node(1).multiRaft?.shardMap.shardOf(key)?.group ?? assert.fail();

/** The simulated disks always have space. Call `restore` on the returned mock to accept snapshots again. */
function refuseSnapshots(harness: ShardedHarness, node: number, group: number) {
  const { streams } = replicaOf(harness, node, group).snapshots;
  const receive: typeof streams.receive = (_, done) =>
    void harness.sleep(1).then(() => done(new EraftError('ERAFT_DISK_FULL', 'injected'), null));
  return mock.method(streams, 'receive', receive).mock;
}

/** Makes the replicas that have missed these writes need a snapshot. */
async function writeAndCompact(harness: ShardedHarness, keys: readonly string[]): Promise<void> {
  for (let i = 0; i < 40; i++)
    await harness.runUntilDone(Promise.all(keys.map((key) => harness.textKv.put(key, 'x'.repeat(8_000)))));
  for (const { multiRaft } of harness.sim.nodes) multiRaft?.compact();
  await harness.runFor(2_000);
}

/**
 * Increments the busy keys more often than a round trip takes, so that their leaders always have uncommitted entries.
 * The returned function ends that, and checks that every increment has taken effect once.
 */
function writeConstantly(harness: ShardedHarness): () => Promise<void> {
  const { sim, textKv: kv } = harness;
  const errors: unknown[] = [];
  const rounds: Promise<unknown>[] = [];
  let isStopped = false;
  sim.hub.faultModel = () => ({ delays: [15], inOrder: true });
  void (async () => {
    for (; !isStopped; await harness.sleep(20))
      rounds.push(Promise.all(BUSY_KEYS.map((key) => kv.increment(key))).catch((error) => errors.push(error)));
  })();
  return async () => {
    isStopped = true;
    await harness.runUntilDone(Promise.all(rounds));
    assert.deepEqual(errors, []);
    for (const key of BUSY_KEYS) assert.equal(await harness.runUntilDone(kv.get(key)), String(rounds.length));
  };
}

/** Waits until node 1 has discarded its store, calls `onDiscarded`, and waits for the rebuild. */
async function awaitReplacement(harness: ShardedHarness, onDiscarded?: () => void): Promise<void> {
  const node = harness.sim.node(1);
  await harness.runUntil(() => node.multiRaft?.cluster.storeRebuilds === 1, 'the discard', REPAIR_TIMEOUT_MS);
  node.diskSpace = undefined;
  onDiscarded?.();
  await harness.runUntil(() => node.multiRaft?.cluster.damage === undefined, 'the rebuild', REPAIR_TIMEOUT_MS);
}

test('a leader that is low on its reserve replaces its store under constant writes', async () => {
  await using harness = await ShardedHarness.open({ seed: 6313, nodes: 3, splits: '25', options: SMALL_LOG });
  for (const { id } of (await harness.fetchShards()).shards)
    await harness.runUntilDone(harness.cluster.lead(1, { shard: id }));
  const stopWriting = writeConstantly(harness);
  await harness.runFor(500);
  harness.sim.node(1).diskSpace = { roomBytes: 0, isReserveLow: true, storeBytes: 1_000 * MiB };
  await awaitReplacement(harness);
  await stopWriting();
});

test('a node keeps its store if space returns while it waits for the confirmations of its peers', async () => {
  await using harness = await ShardedHarness.open({ seed: 6320, nodes: 3, splits: '', options: SMALL_LOG });
  const node = harness.sim.node(1);
  await harness.runUntilDone(harness.cluster.lead(2));
  using confirmations = holdMessages(({ type }) => type === 'copyConfirmation');
  node.diskSpace = { roomBytes: 0, isReserveLow: true, storeBytes: 1_000 * MiB };
  await harness.runFor(500);
  await harness.runUntilDone(harness.textKv.put('k', 'v'));
  await harness.runUntil(() => confirmations.count() > 1, 'the confirmations', REPAIR_TIMEOUT_MS);
  node.diskSpace = undefined;
  await harness.runFor(200);
  confirmations.release();
  await harness.runFor(LONG_WAIT_MS);
  assert.deepEqual([node.multiRaft?.cluster.storeRebuilds, node.multiRaft?.cluster.damage], [0, undefined]);
});

/** Each leaves node 3 in need of a snapshot of the busy shards, for good. */
const LAGGING_VOTERS: Record<string, { nodes: number; prepare: (harness: ShardedHarness) => unknown }> = {
  'has no space for a snapshot either': {
    nodes: 3,
    prepare(harness) {
      for (const key of BUSY_KEYS) {
        dropEntries(harness, 3, shardOf(harness, key));
        refuseSnapshots(harness, 3, shardOf(harness, key));
      }
    },
  },
  'is down': { nodes: 5, prepare: (harness) => harness.crash(3) },
};

for (const [condition, { nodes, prepare }] of Object.entries(LAGGING_VOTERS))
  test(`a leader replaces its full store under constant writes, while one of ${nodes} voters ${condition}`, async () => {
    await using harness = await ShardedHarness.open({ seed: 6312, nodes, splits: '25', options: SMALL_LOG });
    const { sim, cluster } = harness;
    await harness.runUntilDone(Promise.all([cluster.setVoters(nodes), cluster.setReplicas(nodes, FORCE)]));
    for (const { id } of (await harness.waitForStablePlacement(nodes)).shards)
      await harness.runUntilDone(cluster.lead(id === LARGE_SHARD ? 2 : 1, { shard: id }));
    await prepare(harness);
    const faults = [dropEntries(harness, 1, LARGE_SHARD), refuseSnapshots(harness, 1, LARGE_SHARD)];
    await writeAndCompact(harness, ['1', ...BUSY_KEYS]);
    for (const key of BUSY_KEYS) await harness.runUntilDone(harness.textKv.delete(key));
    assert.ok(replicaOf(harness, 1, LARGE_SHARD).lacksSpaceToCatchUp);

    const hasPendingWriteAndLaggingVoter = (key: string): boolean => {
      const leader = replicaOf(harness, 1, shardOf(harness, key));
      const isLagging = (voter: number) => nodeOf(voter) === 3 && leader.needsSnapshot(voter);
      return leader.commitIndex < leader.lastIndex && leader.latestConf.voters.some(isLagging);
    };
    const stopWriting = writeConstantly(harness);
    await harness.runFor(500);
    assert.ok(BUSY_KEYS.every(hasPendingWriteAndLaggingVoter));
    // With some room left, node 1 keeps its leaderships.
    sim.node(1).diskSpace = { roomBytes: MiB, isReserveLow: false, storeBytes: 1_000 * MiB };
    await awaitReplacement(harness, () => {
      for (const fault of faults) fault.restore();
    });
    await stopWriting();
  });
