// Snapshot transfers from a leader's node to its followers' nodes, over a network that the test controls. The sender
// offers a snapshot, and then sends it in chunks, which the receiver acknowledges. A transfer in progress is a
// *stream*, and reads from a view of the store.
//
// Replica 1 leads term 5, and replica 2 is the only follower by default.
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { EraftError } from '../../../ts/base/errors.js';
import type { SnapshotReceiver } from '../../../ts/multiraft/snapshot/receiver.js';
import { makeReplicaId } from '../../../ts/proto/replica-ids.js';
import { decodeSnapshotAck } from '../../../ts/proto/snapshot-frames.js';
import { stateOf } from './memory-snapshots.js';
import { SnapshotHarness } from './snapshot-harness.js';

const KiB = 1024;

describe('snapshot transfer', () => {
  test('without faults, each chunk is sent once and in order, and the Raft core is notified after the last one', () => {
    const harness = new SnapshotHarness(stateOf(7));
    harness.requestSnapshotFor(2);
    harness.run(6);
    assert.deepEqual(harness.completedFollowers, []);
    harness.run();
    assert.deepEqual(harness.chunksSentTo(2), [0, 1, 2, 3, 4, 5, 6]);
    assert.deepEqual(harness.completedFollowers, [2]);
    assert.deepEqual([harness.streams.openStreams.size, harness.traffic.streams], [0, 0]);
  });

  test("two chunks are in flight at first, and none is sent while the peer's send queue is long", () => {
    const harness = new SnapshotHarness(stateOf(9));
    harness.requestSnapshotFor(2);
    harness.run(2); // Delivers the offer and its response.
    for (let i = 0; i < 5; i++) {
      harness.sender.advance();
      harness.streams.runCallbacks();
    }
    assert.deepEqual(harness.chunksSentTo(2), [0, 1]);
    harness.queuedBytes = 300 * KiB;
    harness.run();
    assert.deepEqual(harness.chunksSentTo(2), [0, 1], 'no further chunk is sent while the queue is long');
    harness.queuedBytes = 0;
    harness.run();
    assert.deepEqual(harness.completedFollowers, [2]);
  });

  test('the window grows on a link with spare capacity, and shrinks when chunks queue', () => {
    const harness = new SnapshotHarness(stateOf(1_000));
    harness.requestSnapshotFor(2);
    harness.run(2);
    /** Delivers the chunks in flight after `delayMs`, and then their acknowledgements. Returns their number. */
    const roundTrip = (delayMs: number): number => {
      while (harness.streams.runCallbacks());
      const chunks = harness.inFlight.splice(0);
      harness.time.runTo(harness.clock.now() + delayMs);
      for (const frame of chunks) harness.deliver(frame);
      harness.followerStreams.get(2)?.runCallbacks();
      for (const frame of harness.inFlight.splice(0)) harness.deliver(frame);
      return chunks.length;
    };
    const windowAfter = (delayMs: number) => Array.from({ length: 6 }, () => roundTrip(delayMs)).at(-1);
    assert.deepEqual([windowAfter(20), windowAfter(40), windowAfter(21)], [16, 2, 16]);
  });

  test('concurrent transfers together stay within the rate limit', () => {
    const harness = new SnapshotHarness(stateOf(200, 10_000), { snapshotBytesPerSecondMax: 100_000 }, [2, 3]);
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

  test('a transfer completes although the rate limit allows less than one chunk per minute', () => {
    const harness = new SnapshotHarness(stateOf(3, 100_000), { snapshotBytesPerSecondMax: 500 });
    harness.requestSnapshotFor(2);
    for (let ms = 0; ms <= 450_000; ms += 1_000) {
      harness.time.runTo(ms);
      harness.run();
    }
    assert.deepEqual([harness.failedFollowers, harness.completedFollowers], [[], [2]]);
  });

  test('a throttled transfer fails if the follower answers offers but stores nothing', () => {
    const harness = new SnapshotHarness(stateOf(40, 256 * KiB), { snapshotBytesPerSecondMax: 1_024 * KiB });
    harness.requestSnapshotFor(2);
    harness.run(2);
    (harness.followerStreams.get(2) ?? assert.fail()).receiveChunk = () => undefined;
    for (let ms = 0; ms <= 65_000; ms += 250) {
      harness.time.runTo(ms);
      harness.run();
    }
    assert.deepEqual([harness.failedFollowers, harness.streams.openStreams.size], [[2], 0]);
  });

  test('a transfer beyond the stream limit starts when another one finishes', () => {
    const harness = new SnapshotHarness(stateOf(3), { snapshotStreamsMax: 2 }, [2, 3, 4]);
    for (const id of [2, 3, 4]) harness.requestSnapshotFor(id);
    harness.sender.advance();
    harness.streams.runCallbacks();
    assert.deepEqual([harness.traffic.streams, new Set(harness.allSent.map((sent) => sent.to))], [2, new Set([2, 3])]);
    harness.run();
    assert.deepEqual(harness.completedFollowers.sort(), [2, 3, 4]);
  });

  /** Returns a harness whose transfer of 40 chunks has lost its connection, and the number of stored chunks. */
  function interrupted(): [SnapshotHarness, number] {
    const harness = new SnapshotHarness(stateOf(40));
    harness.requestSnapshotFor(2);
    harness.run(19);
    harness.disconnected.add(2);
    harness.inFlight.length = 0;
    harness.sender.onDisconnected(2);
    harness.run();
    const storedChunks = harness.followerStreams.get(2)?.incoming?.chunkCount ?? 0;
    assert.ok(storedChunks > 1 && storedChunks < 39, `${storedChunks}`);
    harness.allSent.length = 0;
    return [harness, storedChunks];
  }

  const WHILE_DISCONNECTED: Record<string, [(harness: SnapshotHarness) => unknown, 'resumes' | 'starts again']> = {
    nothing: [() => undefined, 'resumes'],
    '50 seconds': [(harness) => harness.time.runTo(50_000), 'resumes'],
    'a repeated request of the Raft core': [(harness) => harness.requestSnapshotFor(2), 'resumes'],
    'a restart of the receiver': [(harness) => harness.startReceiver(2), 'starts again'],
    'a restart of the sender': [(harness) => harness.startSender().enqueue(2), 'starts again'],
  };
  for (const [event, [cause, outcome]] of Object.entries(WHILE_DISCONNECTED))
    test(`after a disconnect and ${event}, the transfer ${outcome}`, () => {
      const [harness, storedChunks] = interrupted();
      cause(harness);
      harness.run();
      harness.disconnected.delete(2);
      harness.run();
      const first = outcome === 'resumes' ? storedChunks : 0;
      const expected = Array.from({ length: 40 - first }, (_, i) => first + i);
      assert.deepEqual(harness.chunksSentTo(2), expected);
      assert.deepEqual([harness.completedFollowers, harness.streams.openStreams.size], [[2], 0]);
    });

  test('a transfer resumes although the follower has forgotten its leader meanwhile', () => {
    const [harness, storedChunks] = interrupted();
    harness.leader = 0;
    harness.disconnected.delete(2);
    harness.run();
    harness.leader = 1;
    harness.time.runTo(1_000);
    harness.run();
    assert.deepEqual([harness.chunksSentTo(2)[0], harness.completedFollowers], [storedChunks, [2]]);
  });

  test('without progress, the sender releases its view and its log after a minute, and the receiver its rows', () => {
    const [harness] = interrupted();
    harness.time.runTo(61_000);
    harness.run();
    assert.deepEqual(
      [harness.failedFollowers, harness.streams.openStreams.size, harness.sender.retainAfterIndex],
      [[2], 0, Number.POSITIVE_INFINITY],
    );
    harness.time.runTo(121_000);
    harness.run();
    assert.equal(harness.followerStreams.get(2)?.incoming, null);
  });

  for (const [gapMs, outcome] of [
    [10_000, 'resumes'],
    [61_000, 'starts again'],
  ] as const)
    test(`a transfer that the member has requested ${outcome} after ${gapMs} ms without a request`, () => {
      const harness = new SnapshotHarness(stateOf(40));
      harness.requestedIndex = 1;
      harness.sender.enqueue(2);
      harness.run(19);
      harness.requestedIndex = undefined;
      harness.run();
      harness.allSent.length = 0;
      harness.time.runTo(gapMs);
      harness.run();
      assert.deepEqual([harness.allSent, harness.streams.openStreams.size], [[], outcome === 'resumes' ? 1 : 0]);
      harness.requestedIndex = 1;
      harness.sender.enqueue(2);
      harness.run();
      assert.deepEqual([harness.chunksSentTo(2)[0] === 0, harness.traffic.sent], [outcome !== 'resumes', 1]);
    });

  for (const [members, hasRequested, areConnected] of [
    ['no longer request them', true, true],
    ['requested them and are down', true, false],
    ['need them and are down', false, false],
  ] as const)
    test(`interrupted transfers do not keep another from starting, if their members ${members}`, () => {
      const harness = new SnapshotHarness(stateOf(40), { snapshotStreamsMax: 1 }, [2, 3, 4]);
      for (const member of [2, 3]) {
        if (hasRequested) {
          harness.requestedIndex = 1;
          harness.sender.enqueue(member);
        } else harness.requestSnapshotFor(member);
        harness.run(19);
        harness.requestedIndex = undefined;
        harness.disconnected.add(member);
        harness.sender.onDisconnected(member);
        harness.run();
      }
      if (areConnected) harness.disconnected.clear();
      harness.requestSnapshotFor(4);
      harness.run();
      assert.deepEqual(harness.completedFollowers, [4]);
    });

  test('a transfer that a removed replica had requested does not delay one to its successor on the same node', () => {
    const harness = new SnapshotHarness(stateOf(40));
    harness.requestedIndex = 1;
    harness.sender.enqueue(2);
    harness.run(19);
    harness.requestedIndex = undefined;
    harness.run();
    harness.requestSnapshotFor(makeReplicaId(/* node */ 2, /* ordinal */ 1));
    harness.run();
    assert.deepEqual([harness.traffic.sent, harness.streams.openStreams.size], [1, 0]);
  });

  for (const phase of ['the installation', 'the catch-up'])
    test(`the log is released a minute after a follower has failed during ${phase}`, () => {
      const harness = new SnapshotHarness(stateOf(6));
      harness.requestSnapshotFor(2);
      harness.run();
      if (phase === 'the catch-up') harness.needingSnapshot.clear();
      harness.disconnected.add(2);
      harness.sender.onDisconnected(2);
      const retainedAt = (ms: number): number => {
        harness.time.runTo(ms);
        harness.run();
        return harness.sender.retainAfterIndex;
      };
      assert.deepEqual([retainedAt(59_000), retainedAt(61_000)], [40, Number.POSITIVE_INFINITY]);
    });

  test('a follower counts as recovering while it is connected, for up to a minute after its last chunk', () => {
    const harness = new SnapshotHarness(stateOf(6));
    const isRecoveringAfter = (event: () => unknown): boolean => {
      event();
      harness.run();
      return harness.sender.hasRecoveringFollower;
    };
    const EVENTS: [() => unknown, boolean][] = [
      [() => harness.requestSnapshotFor(2), true],
      [() => harness.needingSnapshot.clear(), true],
      [() => harness.disconnected.add(2), false],
      [() => harness.disconnected.clear(), true],
      [() => harness.time.runTo(30_000), true],
      [() => Object.assign(harness, { match: 41 }), true],
      [() => harness.time.runTo(61_000), false],
    ];
    for (const [event, expected] of EVENTS) assert.equal(isRecoveringAfter(event), expected, `${event}`);
  });

  test('a follower whose damaged store refuses the snapshot does not count as recovering', () => {
    const harness = new SnapshotHarness(stateOf(6));
    harness.requestSnapshotFor(2);
    (harness.followerStreams.get(2) ?? assert.fail()).nextError = new EraftError('ERAFT_DATA_DAMAGED', 'injected');
    harness.run();
    assert.deepEqual([harness.failedFollowers, harness.sender.hasRecoveringFollower], [[2], false]);
  });

  test('dropped frames are resent after a timeout', () => {
    const harness = new SnapshotHarness(stateOf(6));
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
    const harness = new SnapshotHarness(stateOf(6), {}, []);
    harness.requestSnapshotFor(2);
    for (let ms = 0; ms < 62_000; ms += 1_000) {
      harness.time.runTo(ms);
      harness.run();
    }
    assert.deepEqual([harness.failedFollowers, harness.traffic.streams, harness.streams.openStreams.size], [[2], 0, 0]);
  });

  test('a rejected offer is reported to the Raft core, and the retry is delayed', () => {
    const harness = new SnapshotHarness(stateOf(6));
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
    const harness = new SnapshotHarness(stateOf(40, 2_000_000));
    harness.requestSnapshotFor(2);
    (harness.followerStreams.get(2) ?? assert.fail()).nextError = new EraftError('ERAFT_DISK_FULL', 'injected');
    harness.run();
    harness.requestSnapshotFor(2);
    harness.time.runTo(3_000);
    harness.run();
    assert.deepEqual(
      [harness.streams.openedCount, harness.streams.openStreams.size, harness.chunksSentTo(2)],
      [1, 0, []],
    );
    harness.followerRoomBytes = 1;
    harness.run();
    assert.deepEqual(harness.completedFollowers, [2]);
  });

  test('a snapshot that was refused for lack of space is offered again before the follower would discard its store', () => {
    const harness = new SnapshotHarness(stateOf(40, 250_000));
    harness.requestSnapshotFor(2);
    (harness.followerStreams.get(2) ?? assert.fail()).nextError = new EraftError('ERAFT_DISK_FULL', 'injected');
    harness.run();
    const receiver = harness.receivers.get(2) ?? assert.fail();
    assert.equal(receiver.indexWithoutSpace, 40);
    harness.requestSnapshotFor(2);
    harness.time.runTo(5_000); // the shortest delay of `StaleStoreDetector`
    harness.run();
    assert.deepEqual([receiver.indexWithoutSpace, harness.completedFollowers], [undefined, [2]]);
  });

  test('a snapshot is opened only once the current configuration is applied', () => {
    const harness = new SnapshotHarness(stateOf(6));
    harness.confIndex = 42;
    harness.requestSnapshotFor(2);
    harness.run();
    assert.equal(harness.streams.openedCount, 0);
    harness.streams.state = { ...stateOf(6), index: 44 };
    harness.run();
    assert.deepEqual([harness.completedFollowers, harness.sender.retainAfterIndex], [[2], 44]);
  });

  test('a transfer fails as soon as the log is compacted past its snapshot', () => {
    const harness = new SnapshotHarness(stateOf(40));
    harness.requestSnapshotFor(2);
    harness.run(6);
    harness.firstIndex = 42;
    harness.run();
    assert.deepEqual([harness.failedFollowers, harness.streams.openStreams.size], [[2], 0]);
  });

  test('a transfer fails if the log is compacted past its snapshot just before the last acknowledgement', () => {
    const harness = new SnapshotHarness(stateOf(1));
    harness.requestSnapshotFor(2);
    harness.run(3);
    harness.followerStreams.get(2)?.runCallbacks();
    harness.firstIndex = 42;
    harness.deliver(harness.inFlight.shift() ?? assert.fail());
    assert.deepEqual([harness.traffic.sent, harness.completedFollowers, harness.failedFollowers], [1, [], [2]]);
  });

  test('a delivered snapshot is withdrawn if its sender is quarantined before the follower installs it', () => {
    const harness = new SnapshotHarness(stateOf(6));
    harness.requestSnapshotFor(2);
    harness.run();
    assert.deepEqual([harness.completedFollowers, harness.failedFollowers], [[2], []]);
    harness.isQuarantined = true;
    harness.run();
    assert.deepEqual(harness.failedFollowers, [2]);
  });

  test('an interrupted transfer starts again if the member now needs a newer snapshot', () => {
    const [harness] = interrupted();
    harness.requestedIndex = 44;
    harness.streams.state = { ...stateOf(3), index: 44 };
    harness.disconnected.clear();
    harness.run();
    assert.equal(harness.receivers.get(2)?.findComplete({ index: 44, term: 4 })?.index, 44);
  });

  test('an unreadable or corrupt chunk fails the transfer, and a later attempt succeeds', () => {
    const harness = new SnapshotHarness(stateOf(6));
    harness.requestSnapshotFor(2);
    harness.run(4);
    harness.streams.nextError = new EraftError('ERAFT_DATA_DAMAGED', 'injected bit flip');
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

describe('an error from reading a snapshot', () => {
  const REPORT = { shard: 1, receiver: 2, message: 'injected' };

  /** Fails a transfer after `frames` frames, and waits until it may be repeated. */
  function failTransfer(harness = new SnapshotHarness(stateOf(6)), frames = 0): SnapshotHarness {
    harness.sender.enqueue(2);
    if (harness.requestedIndex === undefined) harness.needingSnapshot.add(2);
    harness.run(frames);
    harness.streams.nextError = new EraftError('ERAFT_IO', 'injected');
    harness.run();
    harness.time.runTo(2_000);
    assert.deepEqual(harness.sender.readError, REPORT);
    return harness;
  }

  for (const [step, frames] of Object.entries({ 'opening it': 0, 'reading a chunk': 4 }))
    test(`is reported from a failure in ${step} until a later transfer is complete`, () => {
      const harness = failTransfer(undefined, frames);
      harness.requestSnapshotFor(2);
      harness.run(4);
      assert.deepEqual([harness.sender.readError, harness.completedFollowers], [REPORT, []]);
      harness.run();
      assert.deepEqual([harness.sender.readError, harness.completedFollowers], [undefined, [2]]);
    });

  test('is forgotten once the follower needs no snapshot from this replica', () => {
    const harness = failTransfer();
    harness.needingSnapshot.clear();
    assert.equal(harness.sender.readError, undefined);
    harness.run();
    harness.requestSnapshotFor(2);
    assert.equal(harness.sender.readError, undefined);
  });

  test('is reported for as long as a member without state asks for the snapshot', () => {
    const harness = new SnapshotHarness(stateOf(6));
    harness.requestedIndex = 1;
    failTransfer(harness);
    harness.requestedIndex = undefined;
    assert.equal(harness.sender.readError, undefined);
  });

  test('is not reported while the follower is disconnected', () => {
    const harness = failTransfer();
    harness.disconnected.add(2);
    harness.run();
    assert.equal(harness.sender.readError, undefined);
    harness.disconnected.clear();
    assert.deepEqual(harness.sender.readError, REPORT);
  });

  test("is not reported for a failure of the follower's disk", () => {
    const harness = new SnapshotHarness(stateOf(6));
    (harness.followerStreams.get(2) ?? assert.fail()).nextError = new EraftError('ERAFT_IO', 'injected');
    harness.requestSnapshotFor(2);
    harness.run();
    assert.deepEqual([harness.failedFollowers, harness.sender.readError], [[2], undefined]);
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
  } as const;

  test('a snapshot message is passed to the Raft core only once the snapshot is complete', () => {
    const harness = new SnapshotHarness(stateOf(6));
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
      receiver.mayStep({ ...snapshotMessage, term: 4 }),
      true,
      'a message with a stale term is passed on, so that the Raft core rejects it',
    );
    harness.commit = 40;
    assert.equal(
      harness.startReceiver(2).mayStep(snapshotMessage),
      true,
      'a redundant snapshot is passed on, so that the Raft core acknowledges it',
    );
  });

  test('a snapshot message for a snapshot that the receiver has lost fails the transfer on the sender', () => {
    const harness = new SnapshotHarness(stateOf(6));
    harness.requestSnapshotFor(2);
    harness.run();
    harness.startReceiver(2).mayStep({ ...message, index: 40, logTerm: 4 });
    harness.run();
    assert.deepEqual(harness.failedFollowers, [2]);
  });

  test('a received snapshot is deleted once log replication has made it obsolete', () => {
    const harness = new SnapshotHarness(stateOf(6));
    harness.requestSnapshotFor(2);
    harness.run();
    assert.notEqual(harness.followerStreams.get(2)?.incoming, null);
    harness.commit = 40;
    harness.run();
    assert.equal(harness.followerStreams.get(2)?.incoming, null);
  });

  test("offers and chunks are rejected unless they belong to a transfer of the current term's leader", () => {
    const harness = new SnapshotHarness(stateOf(6), {}, [2, 3]);
    const receiver = harness.receivers.get(2) as SnapshotReceiver;
    const offer = {
      transferId: 1,
      group: 1,
      term: 5,
      index: 40,
      logTerm: 4,
      id: 'ab'.repeat(16),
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
    const harness = new SnapshotHarness(stateOf(6));
    harness.requestSnapshotFor(2);
    harness.run(5);
    harness.streams.state = { ...stateOf(3), index: 44 };
    harness.startSender();
    harness.requestSnapshotFor(2);
    harness.inFlight.length = 0;
    harness.run();
    assert.equal(harness.receivers.get(2)?.findComplete({ index: 44, term: 4 })?.index, 44);
  });

  test('a second member cannot replace the transfer of a lost state, until the first one falls silent', () => {
    const harness = new SnapshotHarness(stateOf(6), {}, [2, 3]);
    harness.restoreIndexMin = 1;
    harness.requestSnapshotFor(2);
    harness.run(3);
    const responseToOtherSender = () => {
      const offer = { transferId: 1, group: 1, term: 5, index: 41, logTerm: 4, id: 'cd'.repeat(16), bytes: 600 };
      harness.receivers.get(2)?.onOffer(3, offer);
      harness.followerStreams.get(2)?.runCallbacks();
      const ack = decodeSnapshotAck(harness.inFlight.findLast(({ to }) => to === 3)?.head ?? assert.fail());
      return ack.kind === 'rejected' ? ack.code : ack.kind;
    };
    assert.equal(responseToOtherSender(), 'ERAFT_OVERLOADED');
    harness.time.runTo(30_000);
    assert.equal(responseToOtherSender(), 'progress');
  });

  test('after a failed installation, the next one waits', () => {
    const harness = new SnapshotHarness(stateOf(6));
    const receiver = harness.receivers.get(2) as SnapshotReceiver;
    const snapshotMessage = { ...message, index: 40, logTerm: 4 };
    receiver.onInstallFailed();
    harness.requestSnapshotFor(2);
    harness.run();
    assert.equal(receiver.mayStep(snapshotMessage), false);
    harness.time.runTo(30_000);
    assert.equal(receiver.mayStep(snapshotMessage), true);
  });
});
