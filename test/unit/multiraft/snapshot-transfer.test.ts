// Snapshot transfers from a leader's node to its followers' nodes, over a network that the test controls. The sender
// offers a snapshot, and then sends it in chunks, which the receiver acknowledges. A transfer in progress is a
// *stream*, and a *pinned* snapshot cannot be deleted.
//
// Replica 1 leads term 5. `new SnapshotHarness(leaderDisk, limits, followerIds)` has follower 2 by default.
// `harness.run(n)` delivers n frames, or all if n is omitted. `diskWithSnapshot` takes the snapshot's index, term,
// number of chunks, chunk size and, optionally, id.
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { EraftError } from '../../../ts/base/errors.js';
import type { SnapshotReceiver } from '../../../ts/multiraft/snapshot/receiver.js';
import { decodeSnapshotAck, decodeSnapshotOffer } from '../../../ts/proto/snapshot-frames.js';
import { diskWithSnapshot, emptyDisk, type MemorySnapshotFiles, type SnapshotDisk } from './memory-snapshots.js';
import { SnapshotHarness } from './snapshot-harness.js';

const KiB = 1024;

describe('snapshot transfer', () => {
  test('without faults, each chunk is sent once and in order, and the Raft core is notified after the last one', () => {
    const harness = new SnapshotHarness(diskWithSnapshot(40, 4, 7, 100));
    harness.requestSnapshotFor(2);
    harness.run(6);
    assert.deepEqual(harness.completedFollowers, []);
    harness.run();
    assert.deepEqual(harness.chunksSentTo(2), [0, 1, 2, 3, 4, 5, 6]);
    assert.deepEqual(harness.completedFollowers, [2]);
    assert.deepEqual(harness.followerFiles.get(2)?.disk.complete?.chunks, harness.files.disk.complete?.chunks);
    assert.deepEqual(harness.files.pinned.length, 1, 'the snapshot stays pinned while the follower still needs it');
    harness.needingSnapshot.delete(2);
    harness.run();
    assert.deepEqual([harness.files.pinned, harness.traffic.streams], [[], 0]);
  });

  test("at most two chunks are in flight, and none is sent while the peer's send queue is long", () => {
    const harness = new SnapshotHarness(diskWithSnapshot(40, 4, 9, 100));
    harness.requestSnapshotFor(2);
    harness.run(2); // Delivers the offer and its response.
    for (let i = 0; i < 5; i++) {
      harness.sender.advance();
      harness.files.runCallbacks();
    }
    assert.deepEqual(harness.chunksSentTo(2), [0, 1]);
    harness.queuedBytes = 300 * KiB;
    harness.run();
    assert.deepEqual(harness.chunksSentTo(2), [0, 1], 'no further chunk is sent while the queue is long');
    harness.queuedBytes = 0;
    harness.run();
    assert.deepEqual(harness.completedFollowers, [2]);
  });

  test('concurrent transfers together stay within the rate limit', () => {
    const harness = new SnapshotHarness(
      diskWithSnapshot(40, 4, 200, 10_000),
      { snapshotBytesPerSecondMax: 100_000 },
      [2, 3],
    );
    harness.requestSnapshotFor(2);
    harness.requestSnapshotFor(3);
    for (let ms = 0; ms <= 10_000; ms += 50) {
      harness.time.runTo(ms);
      harness.run();
      assert.ok(
        // 100 bytes per ms, plus an allowed burst of 0.1 s, plus two chunks.
        harness.traffic.sentBytes <= 100 * ms + 100_000 * 0.1 + 2 * 10_000,
        `${harness.traffic.sentBytes} bytes sent after ${ms} ms`,
      );
    }
    assert.ok(
      harness.traffic.sentBytes >= 950_000,
      `only ${harness.traffic.sentBytes} bytes were sent, well below the rate limit`,
    );
  });

  test('a transfer beyond the stream limit starts when another one finishes', () => {
    const harness = new SnapshotHarness(diskWithSnapshot(40, 4, 3, 100), { snapshotStreamsMax: 2 }, [2, 3, 4]);
    for (const id of [2, 3, 4]) harness.requestSnapshotFor(id);
    harness.sender.advance();
    assert.deepEqual([harness.traffic.streams, new Set(harness.allSent.map((sent) => sent.to))], [2, new Set([2, 3])]);
    harness.run();
    assert.deepEqual(harness.completedFollowers.sort(), [2, 3, 4]);
  });

  test('after a disconnect, the transfer resumes at the first missing chunk', () => {
    const harness = new SnapshotHarness(diskWithSnapshot(40, 4, 8, 100));
    harness.requestSnapshotFor(2);
    harness.run(9);
    harness.disconnected.add(2);
    harness.inFlight.length = 0;
    harness.sender.onDisconnected(2);
    harness.run();
    const receivedChunks = harness.followerFiles.get(2)?.disk.partial?.chunks.length ?? 0;
    assert.ok(receivedChunks > 1 && receivedChunks < 7, `${receivedChunks}`);
    harness.disconnected.delete(2);
    const from = harness.allSent.length;
    harness.run();
    assert.deepEqual(
      harness.chunksSentTo(2, from),
      [
        receivedChunks,
        receivedChunks + 1,
        receivedChunks + 2,
        receivedChunks + 3,
        receivedChunks + 4,
        receivedChunks + 5,
      ].filter((n) => n < 8),
    );
    assert.deepEqual(harness.completedFollowers, [2]);
  });

  for (const restarted of ['sender', 'receiver'] as const) {
    test(`after a restart of the ${restarted}, the transfer resumes at the first missing chunk`, () => {
      const harness = new SnapshotHarness(diskWithSnapshot(40, 4, 8, 100));
      harness.requestSnapshotFor(2);
      harness.run(9);
      const disk = harness.followerFiles.get(2)?.disk as SnapshotDisk;
      const receivedChunks = disk.partial?.chunks.length ?? 0;
      harness.inFlight.length = 0;
      if (restarted === 'sender') {
        harness.startSender();
        harness.requestSnapshotFor(2);
      } else {
        harness.startReceiver(2, disk);
        harness.sender.onDisconnected(2);
      }
      const from = harness.allSent.length;
      harness.run();
      assert.equal(harness.chunksSentTo(2, from)[0], receivedChunks);
      assert.deepEqual(harness.completedFollowers, [2]);
    });
  }

  test('dropped frames are resent after a timeout', () => {
    const harness = new SnapshotHarness(diskWithSnapshot(40, 4, 6, 100));
    harness.requestSnapshotFor(2);
    harness.run(4);
    harness.queueFull.add(2);
    harness.run();
    harness.queueFull.delete(2);
    harness.run();
    assert.deepEqual(harness.completedFollowers, []);
    harness.time.runTo(4_000);
    harness.run();
    assert.deepEqual(harness.completedFollowers, [2]);
  });

  test('if the follower never responds, the transfer fails and releases its stream and snapshot', () => {
    const harness = new SnapshotHarness(diskWithSnapshot(40, 4, 6, 100), {}, []);
    harness.requestSnapshotFor(2);
    for (let ms = 0; ms < 60_000; ms += 1_000) {
      harness.time.runTo(ms);
      harness.run();
    }
    assert.deepEqual([harness.failedFollowers, harness.traffic.streams, harness.files.pinned], [[2], 0, []]);
  });

  test('a rejected offer is reported to the Raft core, and the retry is delayed', () => {
    const harness = new SnapshotHarness(diskWithSnapshot(40, 4, 6, 100));
    harness.commit = 40;
    harness.requestSnapshotFor(2);
    harness.run();
    assert.deepEqual(harness.failedFollowers, [2]);
    // The follower rejected the offer because its commit index had reached the snapshot's index. Undo that.
    harness.commit = 0;
    const from = harness.allSent.length;
    harness.requestSnapshotFor(2);
    harness.run();
    assert.equal(harness.allSent.length, from);
    harness.time.runTo(1_500);
    harness.run();
    assert.deepEqual(harness.completedFollowers, [2]);
  });

  test('a large snapshot for which the follower has no space is released, and a newer one follows once it has room', () => {
    const harness = new SnapshotHarness(diskWithSnapshot(40, 4, 40, 100_000));
    harness.requestSnapshotFor(2);
    harness.sender.advance();
    const { transferId } = decodeSnapshotOffer(harness.inFlight.shift()?.head ?? assert.fail());
    harness.sender.onResponse(2, { kind: 'rejected', group: 1, transferId, code: 'ERAFT_DISK_FULL', reason: '' });
    harness.requestSnapshotFor(2);
    harness.time.runTo(3_000);
    harness.run();
    assert.deepEqual([harness.allSent.length, harness.snapshotRequests], [1, 0]);
    harness.followerRoomBytes = 1;
    harness.sender.advance();
    assert.deepEqual([harness.allSent.length, harness.snapshotRequests], [1, 1]);
  });

  test('if the log was compacted past the latest snapshot, the sender requests a new one instead of offering it', () => {
    const harness = new SnapshotHarness(diskWithSnapshot(40, 4, 6, 100));
    harness.firstIndex = 42;
    harness.requestSnapshotFor(2);
    harness.run();
    assert.deepEqual(
      [harness.snapshotRequests > 0, harness.allSent.length, harness.sender.retainAfterIndex],
      [true, 0, 42],
    );
    Object.assign(harness.files.disk, diskWithSnapshot(44, 4, 3, 100, 2));
    harness.run();
    assert.deepEqual([harness.completedFollowers, harness.sender.retainAfterIndex], [[2], 44]);
  });

  test('an unreadable or corrupt chunk fails the transfer, and a later attempt succeeds', () => {
    const harness = new SnapshotHarness(diskWithSnapshot(40, 4, 6, 100));
    harness.requestSnapshotFor(2);
    harness.run(4);
    harness.files.nextError = new EraftError('ERAFT_DATA_DAMAGED', 'injected bit flip');
    harness.run();
    assert.deepEqual(harness.failedFollowers, [2]);
    harness.time.runTo(2_000);
    harness.requestSnapshotFor(2);
    // Run until a chunk is in flight, and corrupt it. A frame's `tail` holds the chunk's bytes.
    while (!harness.inFlight.some((sent) => sent.tail.length > 0)) harness.run(1);
    for (const sent of harness.inFlight) sent.tail.fill(0xff);
    harness.run();
    assert.deepEqual([harness.failedFollowers, harness.completedFollowers], [[2, 2], []]);
    harness.time.runTo(4_000);
    harness.requestSnapshotFor(2);
    harness.run();
    assert.deepEqual(harness.completedFollowers, [2]);
  });
});

describe('snapshot receiver', () => {
  const message = {
    type: 'snapshot',
    from: 1,
    to: 2,
    term: 5,
    session: 1,
    commit: 40,
    compactionLimit: 0,
    round: 0,
  } as const;

  test('a snapshot message is passed to the Raft core only once the snapshot is complete', () => {
    const harness = new SnapshotHarness(diskWithSnapshot(40, 4, 6, 100));
    const receiver = harness.receivers.get(2) as SnapshotReceiver;
    const snapshotMessage = { ...message, index: 40, logTerm: 4 };
    harness.requestSnapshotFor(2);
    harness.run(8);
    assert.equal(receiver.mayStep(snapshotMessage), false);
    harness.inFlight.length = 0;
    harness.sender.onDisconnected(2);
    harness.run();
    assert.equal(receiver.mayStep(snapshotMessage), true);
    assert.equal(
      receiver.mayStep({ ...snapshotMessage, logTerm: 3 }),
      false,
      'a message about a different snapshot is not passed on',
    );
    assert.equal(
      harness.startReceiver(2, harness.followerFiles.get(2)?.disk as SnapshotDisk).mayStep(snapshotMessage),
      true,
      'the snapshot is still complete after a restart',
    );
    assert.equal(
      receiver.mayStep({ ...snapshotMessage, term: 4 }),
      true,
      'a message with a stale term is passed on, so that the Raft core rejects it',
    );
    harness.commit = 40;
    assert.equal(
      harness.startReceiver(2, emptyDisk()).mayStep(snapshotMessage),
      true,
      'a redundant snapshot is passed on, so that the Raft core acknowledges it',
    );
  });

  test('a snapshot message for a snapshot that the receiver has lost fails the transfer on the sender', () => {
    const harness = new SnapshotHarness(diskWithSnapshot(40, 4, 6, 100));
    harness.requestSnapshotFor(2);
    harness.run();
    harness.startReceiver(2, emptyDisk()).mayStep({ ...message, index: 40, logTerm: 4 });
    harness.run();
    assert.deepEqual(harness.failedFollowers, [2]);
  });

  test('a received snapshot stays pinned until it is installed, even if a local snapshot is created', () => {
    const harness = new SnapshotHarness(diskWithSnapshot(40, 4, 6, 100));
    harness.requestSnapshotFor(2);
    harness.run();
    const files = harness.followerFiles.get(2) as MemorySnapshotFiles;
    const receiver = harness.receivers.get(2) as SnapshotReceiver;
    assert.equal(files.pinned.length, 1);
    files.disk.complete = diskWithSnapshot(30, 4, 2, 10, 9).complete;
    assert.equal(receiver.findComplete({ index: 40, term: 4 })?.index, 40);
    receiver.onInstallFinished(/* succeeded */ true);
    assert.deepEqual(files.pinned, []);
  });

  test("offers and chunks are rejected unless they belong to a transfer of the current term's leader", () => {
    const harness = new SnapshotHarness(diskWithSnapshot(40, 4, 6, 100), {}, [2, 3]);
    const receiver = harness.receivers.get(2) as SnapshotReceiver;
    const offer = {
      transferId: 1,
      group: 1,
      term: 5,
      index: 40,
      logTerm: 4,
      id: 'ab'.repeat(16),
      chunkCount: 6,
      bytes: 600,
    };
    receiver.onOffer(3, offer);
    receiver.onOffer(1, { ...offer, term: 4 });
    const errorCodes = harness.inFlight
      .map((sent) => decodeSnapshotAck(sent.head))
      .map((ack) => ack.kind === 'rejected' && ack.code);
    assert.deepEqual(errorCodes, ['ERAFT_NOT_LEADER', 'ERAFT_NOT_LEADER']);
    harness.inFlight.length = 0;
    harness.requestSnapshotFor(2);
    harness.run(3);
    receiver.onChunk(3, { group: 1, transferId: 1, chunkIndex: 1 }, new Uint8Array(100).fill(2)); // Wrong sender.
    receiver.onChunk(1, { group: 1, transferId: 99, chunkIndex: 1 }, new Uint8Array(100).fill(2)); // Wrong transfer id.
    assert.equal(harness.traffic.receivedBytes, 100);
  });

  test('an offer of a different snapshot replaces a partially received one', () => {
    const harness = new SnapshotHarness(diskWithSnapshot(40, 4, 6, 100));
    harness.requestSnapshotFor(2);
    harness.run(5);
    Object.assign(harness.files.disk, diskWithSnapshot(44, 4, 3, 100, 2));
    harness.startSender();
    harness.requestSnapshotFor(2);
    harness.inFlight.length = 0;
    harness.run();
    assert.equal(harness.followerFiles.get(2)?.disk.complete?.info.index, 44);
    assert.equal(harness.followerFiles.get(2)?.disk.partial, null);
  });
});
