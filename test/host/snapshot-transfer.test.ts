// Snapshot transfers from a leader's node to its followers' nodes, over a network that the test controls.
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { EraftError } from '../../ts/base/errors.js';
import type { SnapshotReceiver } from '../../ts/host/snapshots/receiver.js';
import { decodeSnapshotAck } from '../../ts/proto/snapshot-frames.js';
import { diskWithSnapshot, emptyDisk, type MemorySnapshots, type SnapshotDisk } from './memory-snapshots.js';
import { Stage } from './snapshot-stage.js';

const KiB = 1024;

describe('snapshot transfer', () => {
  test('without faults, each chunk is sent once and in order, and the Raft core is notified after the last one', () => {
    const stage = new Stage(diskWithSnapshot(40, 4, 7, 100));
    stage.need(2);
    stage.run(6);
    assert.deepEqual(stage.offered, []);
    stage.run();
    assert.deepEqual(stage.chunks(2), [0, 1, 2, 3, 4, 5, 6]);
    assert.deepEqual(stage.offered, [2]);
    assert.deepEqual(stage.disks.get(2)?.disk.complete?.chunks, stage.files.disk.complete?.chunks);
    assert.deepEqual(stage.files.held.length, 1, 'the snapshot stays pinned while the follower still needs it');
    stage.needy.delete(2);
    stage.run();
    assert.deepEqual([stage.files.held, stage.traffic.streams], [[], 0]);
  });

  test("at most two chunks are in flight, and none is sent while the peer's send queue is long", () => {
    const stage = new Stage(diskWithSnapshot(40, 4, 9, 100));
    stage.need(2);
    stage.run(2); // Delivers the offer and its response.
    for (let i = 0; i < 5; i++) {
      stage.sender.advance();
      stage.files.run();
    }
    assert.deepEqual(stage.chunks(2), [0, 1]);
    stage.queued = 300 * KiB;
    stage.run();
    assert.deepEqual(stage.chunks(2), [0, 1], 'no further chunk is sent while the queue is long');
    stage.queued = 0;
    stage.run();
    assert.deepEqual(stage.offered, [2]);
  });

  test('concurrent transfers together stay within the rate limit', () => {
    const stage = new Stage(diskWithSnapshot(40, 4, 200, 10_000), { snapshotBytesPerSecondMax: 100_000 }, [2, 3]);
    stage.need(2);
    stage.need(3);
    for (let ms = 0; ms <= 10_000; ms += 50) {
      stage.time.runTo(ms);
      stage.run();
      assert.ok(
        stage.traffic.sentBytes <= 100 * ms + 100_000 * 0.1 + 2 * 10_000,
        `${stage.traffic.sentBytes} bytes sent after ${ms} ms`,
      );
    }
    assert.ok(stage.traffic.sentBytes >= 950_000, `only ${stage.traffic.sentBytes} bytes were sent, well below the rate limit`);
  });

  test('a transfer beyond the stream limit starts when another one finishes', () => {
    const stage = new Stage(diskWithSnapshot(40, 4, 3, 100), { snapshotStreamsMax: 2 }, [2, 3, 4]);
    for (const id of [2, 3, 4]) stage.need(id);
    stage.sender.advance();
    assert.deepEqual([stage.traffic.streams, new Set(stage.log.map((sent) => sent.to))], [2, new Set([2, 3])]);
    stage.run();
    assert.deepEqual(stage.offered.sort(), [2, 3, 4]);
  });

  test('after a disconnect, the transfer resumes at the first missing chunk', () => {
    const stage = new Stage(diskWithSnapshot(40, 4, 8, 100));
    stage.need(2);
    stage.run(9);
    stage.down.add(2);
    stage.wire.length = 0;
    stage.sender.onDisconnected(2);
    stage.run();
    const had = stage.disks.get(2)?.disk.partial?.chunks.length ?? 0;
    assert.ok(had > 1 && had < 7, `${had}`);
    stage.down.delete(2);
    const from = stage.log.length;
    stage.run();
    assert.deepEqual(
      stage.chunks(2, from),
      [had, had + 1, had + 2, had + 3, had + 4, had + 5].filter((n) => n < 8),
    );
    assert.deepEqual(stage.offered, [2]);
  });

  for (const who of ['sender', 'receiver'] as const) {
    test(`after a restart of the ${who}, the transfer resumes at the first missing chunk`, () => {
      const stage = new Stage(diskWithSnapshot(40, 4, 8, 100));
      stage.need(2);
      stage.run(9);
      const disk = stage.disks.get(2)?.disk as SnapshotDisk;
      const had = disk.partial?.chunks.length ?? 0;
      stage.wire.length = 0;
      if (who === 'sender') {
        stage.startSender();
        stage.need(2);
      } else {
        stage.startReceiver(2, disk);
        stage.sender.onDisconnected(2);
      }
      const from = stage.log.length;
      stage.run();
      assert.equal(stage.chunks(2, from)[0], had);
      assert.deepEqual(stage.offered, [2]);
    });
  }

  test('dropped frames are resent after a timeout', () => {
    const stage = new Stage(diskWithSnapshot(40, 4, 6, 100));
    stage.need(2);
    stage.run(4);
    stage.full.add(2);
    stage.run();
    stage.full.delete(2);
    stage.run();
    assert.deepEqual(stage.offered, []);
    stage.time.runTo(4_000);
    stage.run();
    assert.deepEqual(stage.offered, [2]);
  });

  test('if the follower never responds, the transfer fails and releases its stream and snapshot', () => {
    const stage = new Stage(diskWithSnapshot(40, 4, 6, 100), {}, []);
    stage.need(2);
    for (let ms = 0; ms < 60_000; ms += 1_000) {
      stage.time.runTo(ms);
      stage.run();
    }
    assert.deepEqual([stage.failed, stage.traffic.streams, stage.files.held], [[2], 0, []]);
  });

  test('a rejected offer is reported to the Raft core, and the retry is delayed', () => {
    const stage = new Stage(diskWithSnapshot(40, 4, 6, 100));
    stage.commit = 40;
    stage.need(2);
    stage.run();
    assert.deepEqual(stage.failed, [2]);
    stage.commit = 0;
    const from = stage.log.length;
    stage.need(2);
    stage.run();
    assert.equal(stage.log.length, from);
    stage.time.runTo(1_500);
    stage.run();
    assert.deepEqual(stage.offered, [2]);
  });

  test('if the log was compacted past the latest snapshot, the sender requests a new one instead of offering it', () => {
    const stage = new Stage(diskWithSnapshot(40, 4, 6, 100));
    stage.firstIndex = 42;
    stage.need(2);
    stage.run();
    assert.deepEqual([stage.wants > 0, stage.log.length, stage.sender.retainAfterIndex], [true, 0, 42]);
    Object.assign(stage.files.disk, diskWithSnapshot(44, 4, 3, 100, 2));
    stage.run();
    assert.deepEqual([stage.offered, stage.sender.retainAfterIndex], [[2], 44]);
  });

  test('an unreadable or corrupt chunk fails the transfer, and a later attempt succeeds', () => {
    const stage = new Stage(diskWithSnapshot(40, 4, 6, 100));
    stage.need(2);
    stage.run(4);
    stage.files.failure = new EraftError('ERAFT_DATA_DAMAGED', 'injected bit flip');
    stage.run();
    assert.deepEqual(stage.failed, [2]);
    stage.time.runTo(2_000);
    stage.need(2);
    while (!stage.wire.some((sent) => sent.tail.length > 0)) stage.run(1);
    for (const sent of stage.wire) sent.tail.fill(0xff);
    stage.run();
    assert.deepEqual([stage.failed, stage.offered], [[2, 2], []]);
    stage.time.runTo(4_000);
    stage.need(2);
    stage.run();
    assert.deepEqual(stage.offered, [2]);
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
    const stage = new Stage(diskWithSnapshot(40, 4, 6, 100));
    const receiver = stage.receivers.get(2) as SnapshotReceiver;
    const about = { ...message, index: 40, logTerm: 4 };
    stage.need(2);
    stage.run(8);
    assert.equal(receiver.mayStep(about), false);
    stage.wire.length = 0;
    stage.sender.onDisconnected(2);
    stage.run();
    assert.equal(receiver.mayStep(about), true);
    assert.equal(receiver.mayStep({ ...about, logTerm: 3 }), false, 'a message about a different snapshot is not passed on');
    assert.equal(
      stage.startReceiver(2, stage.disks.get(2)?.disk as SnapshotDisk).mayStep(about),
      true,
      'the snapshot is still complete after a restart',
    );
    assert.equal(receiver.mayStep({ ...about, term: 4 }), true, 'a message with a stale term is passed on, so that the Raft core rejects it');
    stage.commit = 40;
    assert.equal(stage.startReceiver(2, emptyDisk()).mayStep(about), true, 'a redundant snapshot is passed on, so that the Raft core acknowledges it');
  });

  test('a snapshot message for a snapshot that the receiver has lost fails the transfer on the sender', () => {
    const stage = new Stage(diskWithSnapshot(40, 4, 6, 100));
    stage.need(2);
    stage.run();
    stage.startReceiver(2, emptyDisk()).mayStep({ ...message, index: 40, logTerm: 4 });
    stage.run();
    assert.deepEqual(stage.failed, [2]);
  });

  test('a received snapshot stays pinned until it is installed, even if a local snapshot is created', () => {
    const stage = new Stage(diskWithSnapshot(40, 4, 6, 100));
    stage.need(2);
    stage.run();
    const files = stage.disks.get(2) as MemorySnapshots;
    const receiver = stage.receivers.get(2) as SnapshotReceiver;
    assert.equal(files.held.length, 1);
    files.disk.complete = diskWithSnapshot(30, 4, 2, 10, 9).complete;
    assert.equal(receiver.findComplete({ index: 40, term: 4 })?.index, 40);
    receiver.onInstallFinished(true);
    assert.deepEqual(files.held, []);
  });

  test("offers and chunks are rejected unless they belong to a transfer of the current term's leader", () => {
    const stage = new Stage(diskWithSnapshot(40, 4, 6, 100), {}, [2, 3]);
    const receiver = stage.receivers.get(2) as SnapshotReceiver;
    const offer = { transfer: 1, group: 1, term: 5, index: 40, logTerm: 4, id: 'ab'.repeat(16), chunks: 6, bytes: 600 };
    receiver.onOffer(3, offer);
    receiver.onOffer(1, { ...offer, term: 4 });
    const refusals = stage.wire.map((sent) => decodeSnapshotAck(sent.head).rejection.split(':')[0]);
    assert.deepEqual(refusals, ['ERAFT_NOT_LEADER', 'ERAFT_NOT_LEADER']);
    stage.wire.length = 0;
    stage.need(2);
    stage.run(3);
    receiver.onChunk(3, { group: 1, transfer: 1, chunkIndex: 1 }, new Uint8Array(100).fill(2)); // Wrong sender.
    receiver.onChunk(1, { group: 1, transfer: 99, chunkIndex: 1 }, new Uint8Array(100).fill(2)); // Wrong transfer id.
    assert.equal(stage.traffic.receivedBytes, 100);
  });

  test('an offer of a different snapshot replaces a partially received one', () => {
    const stage = new Stage(diskWithSnapshot(40, 4, 6, 100));
    stage.need(2);
    stage.run(5);
    Object.assign(stage.files.disk, diskWithSnapshot(44, 4, 3, 100, 2));
    stage.startSender();
    stage.need(2);
    stage.wire.length = 0;
    stage.run();
    assert.equal(stage.disks.get(2)?.disk.complete?.info.index, 44);
    assert.equal(stage.disks.get(2)?.disk.partial, null);
  });
});
