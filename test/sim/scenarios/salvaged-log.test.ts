// The log that unsafe recovery salvages ends at the corruption, so it may lack a later removal or split. These scenarios
// combine that with a store that does not know of them either.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { deleteMemoryDisk, openStorage } from '../../../ts/storage/index.js';
import { parseBitRot } from '../../simulation/disk.js';
import { copyMemoryDisk, corruptMemoryDisk } from '../../support/memory-disks.js';
import {
  assertRebuilt,
  damageAndRead,
  damageOf,
  open,
  REPAIR_TIMEOUT_MS,
  restart,
} from '../../support/scenarios/store-damage.js';
import { ShardedHarness } from '../../support/simulated/sharded-harness.js';

const SHARD = 3;
const SEEDS_MAX = 500;

/** What happens to the store of node 3 after a replica's removal. Each ends with the node down. */
const STORES_AFTER_REMOVAL: Record<string, (harness: ShardedHarness) => Promise<unknown>> = {
  intact: (harness) => harness.crash(3),
  async rebuilt(harness) {
    damageAndRead(harness, 3);
    await assertRebuilt(harness);
    await harness.crash(3);
  },
  async 'being rebuilt'(harness) {
    damageAndRead(harness, 3);
    const isDiscarded = () => damageOf(harness, 3)?.store === undefined;
    await harness.runUntil(() => !isDiscarded(), 'the damage');
    await harness.runUntil(isDiscarded, 'the discard', REPAIR_TIMEOUT_MS);
    await harness.crash(3);
  },
  async unreadable(harness) {
    await harness.crash(3);
    harness.sim.node(3).damageStore('manifest');
  },
};

/**
 * The numbers of the WAL frames to corrupt. They change if the scenario writes more or fewer frames. To find them again,
 * print the results of `corruptMemoryDisk`: the removal is the first `Batch` after the last entry of the shard.
 */
const FRAMES = {
  'before the last checkpoint': 53,
  'in the last entry of the replica': 83,
  'in the removal': 87,
};

/** Returns a seed for `injectBitRot` that hits the given frame. Tries the seeds on copies of the disk. */
function seedForFrame(disk: string, frame: number): number {
  const copy = `${disk}-trial`;
  for (let seed = 1; seed <= SEEDS_MAX; seed++) {
    copyMemoryDisk(disk, copy);
    const location = parseBitRot(corruptMemoryDisk(copy, seed) ?? '');
    deleteMemoryDisk(copy);
    if (location?.frame === frame) return seed;
  }
  assert.fail(`the log has no frame ${frame}`);
}

/** Corrupts a frame in the log of node 3, which is down, and opens its storage as unsafe recovery does. */
async function corruptAndSalvage(harness: ShardedHarness, frame: number) {
  const node = harness.sim.node(3);
  node.injectBitRot(seedForFrame(node.memoryName, frame));
  await assert.rejects(harness.start(3), { code: 'ERAFT_LOG_LOST' });
  const storage = await openStorage({
    dir: '/replica-3',
    nodeId: 3,
    mode: 'stepped',
    memoryDisk: node.memoryName,
    salvageLog: true,
    rebuildStore: true,
    onProgress: () => undefined,
  });
  const salvaged = { groups: storage.recoveredGroups(), isStoreDamaged: storage.damage.record().reason !== null };
  await storage.close();
  return salvaged;
}

for (const [state, prepare] of Object.entries(STORES_AFTER_REMOVAL))
  for (const [place, frame] of Object.entries(FRAMES))
    test(`a log is salvaged after a corruption ${place}, with a store that is ${state}`, async () => {
      await using harness = await open(7314, { splits: '5' });
      const node = harness.sim.node(3);
      const isRemoved = () => node.tracker.find(SHARD) === undefined;
      await harness.runUntilDone(harness.cluster.move(SHARD, [1, 2], { force: true }));
      await harness.runUntil(isRemoved, 'the removal');
      await harness.runUntilDone(harness.textKv.put('1', '5'));
      await prepare(harness);

      const { groups, isStoreDamaged } = await corruptAndSalvage(harness, frame);
      assert.equal(isStoreDamaged, state === 'unreadable');
      // Only the tombstone in the original store can stand in for an unreadable removal.
      const isRemovalKnown = frame !== FRAMES['in the removal'] || state === 'intact';
      assert.equal(
        groups.some(({ group }) => group === SHARD),
        !isRemovalKnown,
      );
    });

for (const { splits, child } of [
  { splits: '', child: 2 },
  { splits: '5', child: 4 },
])
  test(`a log is salvaged after a corruption before a split that its store has not flushed; ${splits.length + 1} shards`, async () => {
    await using harness = await ShardedHarness.open({ seed: 7315, nodes: 3, splits });
    const node = harness.sim.node(3);
    await harness.runUntilDone(harness.textKv.put('2', '5'));
    const split = harness.cluster.split('3', { force: true }).catch(() => undefined); // its node may crash
    await harness.runUntil(() => node.multiRaft?.find(child) !== undefined, 'the split');
    await harness.runFor(20);
    await restart(harness, 3); // writes a checkpoint that lists the new shard
    await harness.crash(3);
    await harness.runUntilDone(split);

    const { groups, isStoreDamaged } = await corruptAndSalvage(harness, /* an early frame */ 5);
    assert.deepEqual([groups.find(({ group }) => group === child)?.appliedIndex, isStoreDamaged], [0, false]);
  });
