// Backups of a cluster with several shards, during splits, moves and node failures. A backup contains one snapshot per
// group, and is downloaded in chunks from one node. That node fetches the shards that it has no replica of from other
// nodes.
import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';
import { test } from 'node:test';
import { encodeBackupRequest } from '../../../ts/backup/proto/frames.js';
import { decodeError } from '../../../ts/proto/connection-frames.js';
import { FRAME, frameBody } from '../../../ts/proto/frame.js';
import type { WireShardInfo } from '../../../ts/proto/placement.js';
import { readBackupEntries } from '../../simulation/backup-file.js';
import { goldenFile } from '../../support/golden.js';
import { maskNumbers } from '../../support/messages.js';
import { errorCodeOrKind, putFrame } from '../../support/simulated/frames.js';
import { base64, requestPlacement, runUntilAsync, withGroup } from '../../support/simulated/shards.js';
import { FrameClient, Simulation } from '../../support/simulated/simulation.js';
import { downloadBackup, sendRequest } from './backup-client.js';

const assertGolden = goldenFile(import.meta.url);

const KEYS = [...'abcdefghijklmnopqrst'];
/** Returns an incompressible value for `key`. About three such values fill one chunk of a backup. */
const valueFor = (key: string): string =>
  Array.from({ length: 2_000 }, (_, i) => createHash('sha512').update(`${key}${i}`).digest('base64')).join('');

/** Starts five nodes with four shards. Also returns a node, `backupNode`, that has no replica of `remoteShard`. */
async function startShardedCluster(
  seed: number,
): Promise<{ sim: Simulation; leader: number; backupNode: number; remoteShard: WireShardInfo }> {
  const sim = await Simulation.start({ seed, ids: [1, 2, 3, 4, 5] });
  const client = new FrameClient(sim);
  const leader = sim.waitForLeader();
  for (const key of KEYS) {
    assert.equal(errorCodeOrKind(client.call(leader, putFrame([{ key, value: valueFor(key) }]))), 'written');
  }
  for (const key of ['f', 'k', 'p']) await requestPlacement(sim, leader, { type: 'split', key: base64(key) });
  for (;;) {
    const { shards } = await requestPlacement(sim, leader, { type: 'shards' });
    const isSettled = shards.every(({ nodes, learners }) => nodes.length === 3 && learners.length === 0);
    const remoteShard = shards.at(-1);
    const backupNode = sim.ids.find((id) => id !== leader && !remoteShard?.nodes.includes(id));
    if (isSettled && remoteShard !== undefined && backupNode !== undefined) {
      // Also wait until the node has created and deleted replicas to match the layout.
      const replicaCount = shards.filter(({ nodes }) => nodes.includes(backupNode)).length;
      if (sim.kvNode(backupNode).service.status().shardReplicas === replicaCount)
        return { sim, leader, backupNode, remoteShard };
    }
    const end = sim.time.now() + 100;
    await runUntilAsync(sim, () => sim.time.now() >= end, 'time to pass');
  }
}

/** Checks a result of `downloadBackup`, which is either the backup's bytes or an error code. */
function assertCompleteBackup(bytes: Buffer | string): void {
  assert.ok(bytes instanceof Buffer, String(bytes));
  const entries = [...readBackupEntries(bytes)].map(([key, { value }]) => [key, value === valueFor(key)]);
  assert.deepEqual(
    entries,
    KEYS.map((key) => [key, true]),
  );
}

test('a backup taken while shards split and move contains each key exactly once', async () => {
  const { sim, leader, backupNode, remoteShard } = await startShardedCluster(321);
  await using _ = sim;
  const [moveSource = 0, ...others] = remoteShard.nodes;
  // One change runs after each downloaded chunk.
  const changes = [
    () => requestPlacement(sim, leader, { type: 'split', key: base64('c') }), // At or near the keys being downloaded.
    () => requestPlacement(sim, leader, { type: 'split', key: base64('h') }),
    () => requestPlacement(sim, leader, { type: 'split', key: base64('r') }),
    () => requestPlacement(sim, leader, { type: 'move', shard: remoteShard.shard, nodes: [backupNode, ...others] }),
  ];
  const bytes = await downloadBackup(sim, backupNode, /* backupId */ 1, async () => {
    await changes.shift()?.();
  });
  assertCompleteBackup(bytes);
  // All changes have run. The replica that moved to `backupNode` came from a different node.
  assert.deepEqual([changes.length, moveSource === backupNode], [0, false]);
});

test('a backup from a node that missed a split has the current values of the keys that moved', async () => {
  await using sim = await Simulation.start({ seed: 323 });
  const client = new FrameClient(sim);
  const leader = sim.waitForLeader();
  client.call(leader, putFrame([{ key: 'x', value: 'before' }]));
  await requestPlacement(sim, leader, { type: 'split', key: base64('m') });
  sim.run(1_000);
  const [staleNode = 0] = sim.ids.filter((id) => id !== leader);
  const replicaCount = (): number | undefined => sim.kvNode(staleNode).service.status().shardReplicas;
  for (const other of sim.ids) if (other !== staleNode) sim.hub.partitionOneWay(other, staleNode);
  const countBeforeSplit = replicaCount();
  const { shards } = await requestPlacement(sim, leader, { type: 'split', key: base64('t') });
  const newestShard = shards.at(-1)?.shard ?? 0;
  assert.equal(
    errorCodeOrKind(client.call(leader, withGroup(newestShard, putFrame([{ key: 'x', value: 'after' }])))),
    'written',
  );
  assert.equal(replicaCount(), countBeforeSplit, 'the node must have missed the split');
  sim.hub.partition(); // Removes all partitions.
  const bytes = await downloadBackup(sim, staleNode, /* backupId */ 1);
  assert.ok(bytes instanceof Buffer, String(bytes));
  assert.equal(readBackupEntries(bytes).get('x')?.value, 'after');
});

test('a partition while a remote shard is transferred fails the backup, and the next backup is complete', async () => {
  const { sim, backupNode } = await startShardedCluster(322);
  await using _ = sim;
  let isPartitioned = false;
  const failedBackup = await downloadBackup(sim, backupNode, /* backupId */ 1, async (chunks) => {
    // The backup has one snapshot per shard, and each begins with the magic string ERAFTSNP. The fourth is that of
    // `remoteShard`. Start the partition once it has begun.
    const snapshotsStarted = Buffer.concat(chunks).toString('latin1').split('ERAFTSNP').length - 1;
    if (snapshotsStarted < 4 || isPartitioned) return;
    isPartitioned = true;
    for (const other of sim.ids) if (other !== backupNode) sim.hub.partitionOneWay(other, backupNode);
  });
  assert.equal(failedBackup, 'ERAFT_SNAPSHOT_LOST');
  sim.hub.partition(); // Removes all partitions.
  assertCompleteBackup(await downloadBackup(sim, backupNode, /* backupId */ 2));
});

test('a backup that times out on a shard without a quorum names the shard in its error', async () => {
  const { sim, backupNode, remoteShard } = await startShardedCluster(325);
  await using _ = sim;
  // `remoteShard` loses its quorum, and so may other shards on these two nodes.
  for (const id of remoteShard.nodes.slice(0, 2)) await sim.crash(id);
  for (let chunkIndex = 0; ; chunkIndex++) {
    const response = await sendRequest(
      sim,
      backupNode,
      encodeBackupRequest({ action: 'fetch', backupId: 1, chunkIndex }),
    );
    if (response[0] !== FRAME.error) continue;
    const { code, message } = decodeError(frameBody(response));
    assert.equal(code, 'ERAFT_READ_TIMEOUT');
    assertGolden('backup waits for a shard', maskNumbers(message));
    return;
  }
});
