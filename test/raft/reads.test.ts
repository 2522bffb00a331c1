// Linearizable reads with ReadIndex (Raft thesis, §6.4), including regression cases from other implementations.

import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { Cluster } from './harness.js';

/** Returns a cluster, with arrays that collect its confirmed and aborted reads. */
function observed() {
  const reads: (readonly [context: number, index: number])[] = [];
  const lost: number[] = [];
  const cluster = new Cluster({
    voters: [1, 2, 3],
    preVote: false,
    checkQuorum: false,
    onEvent: (e) => {
      if (e.kind !== 'ready') return;
      for (const { context, index } of e.ready.reads) reads.push([context, index]);
      lost.push(...e.ready.readsLost);
    },
  });
  return { reads, lost, cluster };
}

describe('ReadIndex (thesis §6.4)', () => {
  test('a read is confirmed at the commit index once a quorum has acknowledged its round', () => {
    const { cluster, reads } = observed();
    cluster.elect(1);
    cluster.node(1).readIndex(7);
    cluster.turn(1);
    assert.deepEqual(reads, []);
    cluster.deliver(1, 2);
    cluster.deliver(2, 1);
    assert.deepEqual(reads, [[7, 1]]);
  });

  test('a new leader delays reads until it has committed an entry in its term', () => {
    const { cluster, reads } = observed();
    cluster.node(1).campaign();
    cluster.turn(1);
    cluster.deliver(1, 2);
    cluster.deliver(2, 1);
    assert.equal(cluster.node(1).readIndex(7), true);
    cluster.turn(1);
    assert.equal(
      [...cluster.links.values()].flat().some((m) => 'round' in m && m.round > 0),
      false,
    );
    cluster.settle();
    assert.deepEqual(reads, [[7, 1]]);
  });

  test('reads in the same turn share one round, which an append can carry', () => {
    const { cluster, reads } = observed();
    cluster.elect(1);
    for (const context of [7, 8, 9]) cluster.node(1).readIndex(context);
    cluster.member(1).propose('x');
    cluster.turn(1);
    const messages = cluster.take(1, 3).filter((m) => 'round' in m);
    assert.deepEqual(
      messages.map((m) => [m.type, 'round' in m && m.round]),
      [['append', 1]],
    );
    assert.deepEqual(reads, []);
  });

  test('a reply confirms only the reads that were requested before its round was sent', () => {
    const { cluster, reads } = observed();
    cluster.elect(1);
    cluster.node(1).readIndex(7);
    cluster.turn(1);
    cluster.deliver(1, 2);
    cluster.node(1).readIndex(8);
    cluster.deliver(2, 1);
    assert.deepEqual(reads, [[7, 1]]);
    cluster.settle();
    assert.deepEqual(reads, [
      [7, 1],
      [8, 1],
    ]);
  });

  test('a re-elected leader does not reuse the round numbers of its earlier term', () => {
    const { cluster, reads, lost } = observed();
    cluster.elect(1);
    cluster.node(1).readIndex(7);
    cluster.turn(1);
    const [question] = cluster.take(1, 2);
    cluster.take(1, 3);
    cluster.elect(2);
    cluster.elect(1);
    assert.deepEqual([reads, lost], [[], [7]]);
    cluster.node(1).readIndex(8);
    cluster.turn(1);
    const newer = cluster.take(1, 2).find((m) => 'round' in m);
    assert.ok(question && 'round' in question && newer && 'round' in newer && newer.round > question.round);
  });

  test('a follower rejects reads, and a leader that steps down aborts its pending reads', () => {
    const { cluster, lost } = observed();
    assert.equal(cluster.node(2).readIndex(1), false);
    cluster.elect(1);
    cluster.isolate(1);
    cluster.node(1).readIndex(7);
    cluster.turn(1);
    cluster.node(1).readIndex(8);
    cluster
      .member(1)
      .step({ type: 'heartbeat', from: 2, to: 1, term: 9, session: 1, commit: 0, compactionLimit: 0, round: 0 });
    cluster.turn(1);
    assert.deepEqual(lost, [7, 8]);
  });

  // Based on NodeReadIndexToOldLeader in etcd-io/raft.
  test('a partitioned leader that has been replaced does not confirm reads', () => {
    const { cluster, reads, lost } = observed();
    cluster.elect(1);
    cluster.isolate(1);
    cluster.elect(2);
    cluster.node(1).readIndex(7);
    cluster.settle();
    cluster.heal();
    cluster.tick(1);
    cluster.settle();
    assert.deepEqual([reads, lost], [[], [7]]);
  });

  // Based on etcd-io/raft#397.
  test('a read that reuses a context is not confirmed by the reply to the earlier read', () => {
    const { cluster, reads } = observed();
    cluster.elect(1);
    cluster.node(1).readIndex(7);
    cluster.turn(1);
    cluster.deliver(1, 2);
    const [late] = cluster.take(2, 1);
    cluster.take(1, 3);
    cluster.node(1).readIndex(7);
    cluster.turn(1);
    assert.ok(late);
    cluster.member(1).step(late);
    cluster.turn(1);
    assert.deepEqual(reads, [[7, 1]]);
    cluster.settle();
    assert.deepEqual(reads, [
      [7, 1],
      [7, 1],
    ]);
  });

  test('a reply with a different session does not confirm a read', () => {
    const { cluster, reads } = observed();
    cluster.elect(1);
    cluster.node(1).readIndex(7);
    cluster.turn(1);
    cluster.deliver(1, 2);
    const [reply] = cluster.take(2, 1);
    assert.ok(reply && reply.type === 'heartbeatReply');
    cluster.member(1).step({ ...reply, session: reply.session + 100 });
    cluster.turn(1);
    assert.deepEqual(reads, []);
    cluster.member(1).step(reply);
    cluster.turn(1);
    assert.deepEqual(reads, [[7, 1]]);
  });
});
