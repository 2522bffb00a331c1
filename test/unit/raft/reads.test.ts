// Linearizable reads with ReadIndex (Raft thesis, §6.4), including regression cases from other implementations.
//
// The argument of `readIndex` is the read's *context*, an id that the caller chooses. A *round* is one numbered
// exchange with the followers, which confirms leadership for a batch of reads. The leader starts a new replication
// *session* whenever it resets a follower's progress, and ignores replies from other sessions.
//
// `replica(id)` is a test replica, and `raft(id)` is the Raft core inside it. `turn(id)` processes a replica's Ready,
// which queues its messages in `links`. `deliver(from, to)` delivers queued messages, `takeMessages` removes them
// undelivered, and `stabilize` delivers until none are left.

import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { TestCluster } from './harness.js';

/** Returns a cluster, with arrays that collect its confirmed and aborted reads. */
function clusterRecordingReads() {
  const reads: (readonly [context: number, index: number])[] = [];
  const aborted: number[] = [];
  const cluster = new TestCluster({
    voters: [1, 2, 3],
    preVote: false,
    checkQuorum: false,
    onEvent: (event) => {
      if (event.kind !== 'ready') return;
      for (const { context, index } of event.ready.reads) reads.push([context, index]);
      aborted.push(...event.ready.readsLost);
    },
  });
  return { reads, aborted, cluster };
}

describe('ReadIndex (thesis §6.4)', () => {
  test('a read is confirmed at the commit index once a quorum has acknowledged its round', () => {
    const { cluster, reads } = clusterRecordingReads();
    cluster.elect(1);
    cluster.raft(1).readIndex(7);
    cluster.turn(1);
    assert.deepEqual(reads, []);
    cluster.deliver(1, 2);
    cluster.deliver(2, 1);
    assert.deepEqual(reads, [[7, 1]]);
  });

  test('a new leader delays reads until it has committed an entry in its term', () => {
    const { cluster, reads } = clusterRecordingReads();
    cluster.raft(1).campaign();
    cluster.turn(1);
    cluster.deliver(1, 2);
    cluster.deliver(2, 1);
    assert.equal(cluster.raft(1).readIndex(7), true);
    cluster.turn(1);
    assert.equal(
      // No queued message may carry a round yet. Rounds are numbered from 1.
      [...cluster.links.values()].flat().some((m) => 'round' in m && m.round > 0),
      false,
    );
    cluster.stabilize();
    assert.deepEqual(reads, [[7, 1]]);
  });

  test('reads in the same turn share one round, which an append can carry', () => {
    const { cluster, reads } = clusterRecordingReads();
    cluster.elect(1);
    for (const context of [7, 8, 9]) cluster.raft(1).readIndex(context);
    cluster.replica(1).propose('x');
    cluster.turn(1);
    const messages = cluster.takeMessages(1, 3).filter((m) => 'round' in m);
    assert.deepEqual(
      messages.map((m) => [m.type, 'round' in m && m.round]),
      [['append', 1]],
    );
    assert.deepEqual(reads, []);
  });

  test('a reply confirms only the reads that were requested before its round was sent', () => {
    const { cluster, reads } = clusterRecordingReads();
    cluster.elect(1);
    cluster.raft(1).readIndex(7);
    cluster.turn(1);
    cluster.deliver(1, 2);
    cluster.raft(1).readIndex(8);
    cluster.deliver(2, 1);
    assert.deepEqual(reads, [[7, 1]]);
    cluster.stabilize();
    assert.deepEqual(reads, [
      [7, 1],
      [8, 1],
    ]);
  });

  test('a re-elected leader does not reuse the round numbers of its earlier term', () => {
    const { cluster, reads, aborted } = clusterRecordingReads();
    cluster.elect(1);
    cluster.raft(1).readIndex(7);
    cluster.turn(1);
    const [oldRequest] = cluster.takeMessages(1, 2);
    cluster.takeMessages(1, 3);
    cluster.elect(2);
    cluster.elect(1);
    assert.deepEqual([reads, aborted], [[], [7]]);
    cluster.raft(1).readIndex(8);
    cluster.turn(1);
    const newRequest = cluster.takeMessages(1, 2).find((m) => 'round' in m);
    assert.ok(
      oldRequest && 'round' in oldRequest && newRequest && 'round' in newRequest && newRequest.round > oldRequest.round,
    );
  });

  test('a follower rejects reads, and a leader that steps down aborts its pending reads', () => {
    const { cluster, aborted } = clusterRecordingReads();
    assert.equal(cluster.raft(2).readIndex(1), false);
    cluster.elect(1);
    cluster.isolate(1);
    cluster.raft(1).readIndex(7);
    cluster.turn(1);
    cluster.raft(1).readIndex(8);
    cluster
      .replica(1)
      // Only the higher term matters here: it makes the leader step down.
      .step({ type: 'heartbeat', from: 2, to: 1, term: 9, session: 1, commit: 0, compactionLimit: 0, round: 0 });
    cluster.turn(1);
    assert.deepEqual(aborted, [7, 8]);
  });

  // Based on NodeReadIndexToOldLeader in etcd-io/raft.
  test('a partitioned leader that has been replaced does not confirm reads', () => {
    const { cluster, reads, aborted } = clusterRecordingReads();
    cluster.elect(1);
    cluster.isolate(1);
    cluster.elect(2);
    cluster.raft(1).readIndex(7);
    cluster.stabilize();
    cluster.heal();
    cluster.tick(1);
    cluster.stabilize();
    assert.deepEqual([reads, aborted], [[], [7]]);
  });

  // Based on etcd-io/raft#397.
  test('a read that reuses a context is not confirmed by the reply to the earlier read', () => {
    const { cluster, reads } = clusterRecordingReads();
    cluster.elect(1);
    cluster.raft(1).readIndex(7);
    cluster.turn(1);
    cluster.deliver(1, 2);
    const [delayedReply] = cluster.takeMessages(2, 1);
    cluster.takeMessages(1, 3);
    cluster.raft(1).readIndex(7);
    cluster.turn(1);
    assert.ok(delayedReply);
    cluster.replica(1).step(delayedReply);
    cluster.turn(1);
    assert.deepEqual(reads, [[7, 1]]);
    cluster.stabilize();
    assert.deepEqual(reads, [
      [7, 1],
      [7, 1],
    ]);
  });

  test('a reply with a different session does not confirm a read', () => {
    const { cluster, reads } = clusterRecordingReads();
    cluster.elect(1);
    cluster.raft(1).readIndex(7);
    cluster.turn(1);
    cluster.deliver(1, 2);
    const [reply] = cluster.takeMessages(2, 1);
    assert.ok(reply && reply.type === 'heartbeatReply');
    cluster.replica(1).step({ ...reply, session: reply.session + 100 });
    cluster.turn(1);
    assert.deepEqual(reads, []);
    cluster.replica(1).step(reply);
    cluster.turn(1);
    assert.deepEqual(reads, [[7, 1]]);
  });
});
