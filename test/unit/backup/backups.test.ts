// Backups on a simulated cluster (their content, request forwarding, and the limit on concurrent backups), and
// compaction requests.
//
// A client chooses a `backupId` and downloads the backup in numbered chunks: requesting chunk 0 starts it, and an empty
// chunk marks its end. A node serves at most eight backups at a time, and may evict one that has been idle for 2 s. A
// request for an unknown or evicted backup fails with ERAFT_SNAPSHOT_LOST.
import assert from 'node:assert/strict';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { encodeBackupRequest } from '../../../ts/backup/proto/frames.js';
import {
  type Compaction,
  decodeCompactReply,
  encodeCompactReply,
  encodeCompactRequest,
} from '../../../ts/proto/compaction.js';
import { frameBody } from '../../../ts/proto/frame.js';
import { inspectFiles } from '../../../ts/storage/offline-tools.js';
import { errorCodeOrKind, putFrame } from '../../support/simulated/frames.js';
import { FrameClient, Simulation } from '../../support/simulated/simulation.js';
import { requestChunk, sendRequest } from './backup-client.js';

/**
 * A backup has the format of a snapshot file. Returns the last revision that it includes, or 0 if the file is not a
 * snapshot.
 */
async function snapshotRevision(bytes: Uint8Array): Promise<number> {
  const directory = mkdtempSync(join(tmpdir(), 'eraft-backups-'));
  try {
    writeFileSync(join(directory, 'all.snap'), bytes);
    const fileInfo = await inspectFiles(join(directory, 'all.snap'));
    return fileInfo.kind === 'snapshot' ? fileInfo.revision : 0;
  } finally {
    rmSync(directory, { recursive: true });
  }
}

test('a backup from a follower includes every acknowledged write, and other nodes forward requests for its chunks', async () => {
  await using sim = await Simulation.start({ seed: 301 });
  const client = new FrameClient(sim);
  const leader = sim.waitForLeader();
  const [follower = 0, otherFollower = 0] = sim.ids.filter((id) => id !== leader);
  for (let i = 0; i < 5; i++) {
    const written = client.call(leader, putFrame([{ key: `k${i}`, value: `${i}` }]));
    assert.ok(written.kind === 'written');
    const { revision } = written;
    assert.ok(
      sim.kvNode(follower).service.status().revision < revision,
      'the follower must not have applied the write yet',
    );
    const firstChunk = await requestChunk(sim, follower, { backupId: 7 + i, chunkIndex: 0 });
    assert.ok(firstChunk instanceof Buffer, String(firstChunk));
    assert.equal(await snapshotRevision(firstChunk), revision);
    // Simulates a client that lost its connection before the response, and retries through another node. `node` names
    // the node that holds the backup.
    assert.deepEqual(
      await requestChunk(sim, otherFollower, { backupId: 7 + i, chunkIndex: 0, node: follower }),
      firstChunk,
    );
    assert.deepEqual(
      await requestChunk(sim, leader, { backupId: 7 + i, chunkIndex: 1, node: follower }),
      Buffer.alloc(0),
    );
    await sendRequest(sim, leader, encodeBackupRequest({ action: 'cancel', backupId: 7 + i, node: follower }));
    assert.equal(await requestChunk(sim, follower, { backupId: 7 + i, chunkIndex: 2 }), 'ERAFT_SNAPSHOT_LOST');
  }
});

test('a fully read backup does not count toward the limit on concurrent backups', async () => {
  await using sim = await Simulation.start({ seed: 303 });
  const leader = sim.waitForLeader();
  assert.equal(errorCodeOrKind(new FrameClient(sim).call(leader, putFrame([{ key: 'a', value: '1' }]))), 'written');
  for (let backupId = 1; backupId <= 12; backupId++) {
    for (const chunkIndex of [0, 1]) {
      const bytes = await requestChunk(sim, leader, { backupId, chunkIndex });
      assert.ok(bytes instanceof Buffer, `backup ${backupId}: ${bytes}`);
      assert.equal(bytes.length === 0, chunkIndex === 1);
    }
  }
});

test('when a reader disconnects, its backup slot is available to a new backup', async () => {
  await using sim = await Simulation.start({ seed: 304 });
  const leader = sim.waitForLeader();
  assert.equal(errorCodeOrKind(new FrameClient(sim).call(leader, putFrame([{ key: 'a', value: '1' }]))), 'written');
  // One connection per backup. Clearing `alive` disconnects it.
  const readers = Array.from({ length: 9 }, () => ({ alive: true }));
  const startBackup = (backupId: number): Promise<Buffer | string> =>
    requestChunk(sim, leader, { backupId, chunkIndex: 0 }, readers[backupId - 1]);
  for (let backupId = 1; backupId <= 8; backupId++) assert.ok((await startBackup(backupId)) instanceof Buffer);
  assert.equal(await startBackup(9), 'ERAFT_OVERLOADED');
  for (const reader of readers.slice(2, 4)) reader.alive = false;
  assert.ok((await startBackup(9)) instanceof Buffer);
  assert.equal(await requestChunk(sim, leader, { backupId: 3, chunkIndex: 1 }), 'ERAFT_SNAPSHOT_LOST');
  assert.ok(
    (await requestChunk(sim, leader, { backupId: 1, chunkIndex: 1 })) instanceof Buffer,
    'the backup of a connected reader must stay readable',
  );
});

test('when a stalled reader holds all backup slots, its idle backups are evicted for a new one', async () => {
  await using sim = await Simulation.start({ seed: 305 });
  const leader = sim.waitForLeader();
  assert.equal(errorCodeOrKind(new FrameClient(sim).call(leader, putFrame([{ key: 'a', value: '1' }]))), 'written');
  const stalledReader = { alive: true };
  for (let backupId = 1; backupId <= 8; backupId++)
    await requestChunk(sim, leader, { backupId, chunkIndex: 0 }, stalledReader);
  assert.equal(await requestChunk(sim, leader, { backupId: 9, chunkIndex: 0 }), 'ERAFT_OVERLOADED');
  sim.run(2_100);
  assert.ok((await requestChunk(sim, leader, { backupId: 9, chunkIndex: 0 })) instanceof Buffer);
  assert.equal(await requestChunk(sim, leader, { backupId: 2, chunkIndex: 1 }), 'ERAFT_SNAPSHOT_LOST');
});

test('a compaction request reaches each live node and reports a crashed node as unreachable', async () => {
  await using sim = await Simulation.start({ seed: 302 });
  const client = new FrameClient(sim);
  const leader = sim.waitForLeader();
  assert.equal(errorCodeOrKind(client.call(leader, putFrame([{ key: 'a', value: '1' }]))), 'written');
  sim.run(100); // Followers apply slightly later than the leader.
  const [crashedFollower = 0, liveFollower = 0] = sim.ids.filter((id) => id !== leader);
  await sim.crash(crashedFollower);
  const compactions = decodeCompactReply(frameBody(await sendRequest(sim, liveFollower, encodeCompactRequest())));
  assert.deepEqual(Object.fromEntries(compactions.map(({ node, state }) => [node, state])), {
    [leader]: 'started',
    [liveFollower]: 'started',
    [crashedFollower]: 'unreachable',
  });
  assert.deepEqual(decodeCompactReply(frameBody(await sendRequest(sim, leader, encodeCompactRequest()))), compactions);
});

test('a compaction reply is rejected if a state is unknown or lacks its fields', () => {
  for (const state of ['started', 'failed', 'paused']) {
    const frame = encodeCompactReply([{ node: 1, state } as Compaction], /* group */ 1, /* requestId */ 0);
    assert.throws(() => decodeCompactReply(frameBody(frame)), { code: 'ERAFT_BAD_REQUEST' });
  }
});
