// Snapshots in the Raft core: when a leader requests one, and how installing one affects a follower's log and
// acknowledgements. Includes cases from etcd-io/raft (raft_snap_test.go, and the Restore tests of raft_test.go),
// raft-rs and openraft. Longer scenarios are in transcripts/snapshot-*.txt.

import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { InvariantError, type SnapshotMessage } from '../../ts/raft/index.js';
import { Cluster, type ClusterOptions, diskWith, group } from './harness.js';

const state = (cluster: Cluster, id: number) =>
  cluster
    .node(1)
    .progress()
    .find((p) => p.id === id)?.state;

/**
 * Returns a cluster led by replica 1, in which replica 3 has reconnected and needs a snapshot because the entries that
 * it missed were compacted.
 */
function lacking(options: Partial<ClusterOptions> = {}): Cluster {
  const cluster = new Cluster({ voters: [1, 2, 3], catchUpBytesMax: 100, ...options });
  cluster.elect(1);
  cluster.isolate(3);
  for (const text of ['a', 'b', 'c']) cluster.member(1).propose(text);
  cluster.settle();
  cluster.member(1).compact(4);
  cluster.heal();
  cluster.node(1).onUnreachable(3);
  cluster.tick(1);
  cluster.settle();
  assert.deepEqual([...cluster.member(1).needs], [3]);
  return cluster;
}

/** Returns a snapshot message from the leader of `term` to replica 1. */
function snapshot(o: { from: number; term: number; index: number; logTerm: number; round?: number }): SnapshotMessage {
  return { type: 'snapshot', to: 1, session: 1, commit: o.index, compactionLimit: 0, round: 0, ...o };
}

describe('a leader that has compacted entries that a follower needs', () => {
  test('requests one snapshot, and pauses appends until it is installed (SendingSnapshotSetPendingSnapshot)', () => {
    const cluster = lacking();
    cluster.member(1).needs.clear();
    cluster.member(1).propose('d');
    cluster.tick(1, 3);
    assert.deepEqual([...new Set(cluster.take(1, 3).map((m) => m.type))], ['heartbeat']);
    assert.deepEqual([...cluster.member(1).needs], []);
    assert.ok(cluster.member(1).offer(3));
    cluster.settle();
    assert.equal(state(cluster, 3), 'replicate');
    assert.equal(cluster.member(3).applied, 5);
    cluster.member(1).propose('e');
    cluster.settle();
    assert.equal(cluster.member(3).applied, 6);
  });

  test("requests a new snapshot after a failure, but only after the follower's next reply (SnapshotFailure, SnapshotAbort)", () => {
    const cluster = lacking();
    cluster.member(1).needs.clear();
    cluster.node(1).onSnapshotFailed(3);
    cluster.turn(1);
    assert.deepEqual([...cluster.member(1).needs], []);
    cluster.tick(1);
    cluster.settle();
    assert.deepEqual([...cluster.member(1).needs], [3]);
  });

  test('sends a snapshot to an empty follower even if its whole log is compacted (openraft#1828)', () => {
    const disks = {
      1: diskWith([1, 1, 1], { term: 1, vote: 1, commit: 3 }),
      2: diskWith([1, 1, 1], { term: 1, vote: 1, commit: 3 }),
    };
    const cluster = new Cluster({ voters: [1, 2, 3], disks, catchUpBytesMax: 0 });
    cluster.isolate(3);
    cluster.elect(1);
    cluster.member(1).compact(cluster.node(1).lastIndex);
    cluster.heal();
    cluster.tick(1);
    cluster.settle();
    cluster.tick(1);
    cluster.settle();
    assert.deepEqual([...cluster.member(1).needs], [3]);
    cluster.member(1).offer(3);
    cluster.settle();
    assert.equal(cluster.member(3).applied, 4);
  });

  test('ignores a snapshot acknowledgement from its previous term', () => {
    const cluster = lacking({ preVote: false, checkQuorum: false });
    cluster.member(1).offer(3);
    cluster.turn(1);
    cluster.deliver(1, 3);
    const acks = cluster.take(3, 1);
    assert.ok(acks.some((m) => m.type === 'appendReply' && m.granted && m.index === 4));
    cluster.isolate(3); // For example, because its disk is being replaced with an empty one.
    cluster.depose(1);
    cluster.elect(1);
    for (const m of acks) cluster.member(1).step(m);
    cluster.turn(1);
    assert.equal(
      cluster
        .node(1)
        .progress()
        .find((p) => p.id === 3)?.match,
      0,
    );
  });

  test('ignores a reply with an unknown session', () => {
    const cluster = lacking();
    const reply = {
      type: 'appendReply',
      health: 'well',
      from: 3,
      to: 1,
      term: 1,
      session: 7,
      granted: true,
      index: 4,
    } as const;
    cluster.member(1).step({ ...reply, hintIndex: 0, hintTerm: 0, round: 0 });
    assert.equal(state(cluster, 3), 'snapshot');
  });

  test('lowers its compaction limit again once the follower has installed the snapshot', () => {
    const cluster = lacking();
    for (let i = 0; i < 3; i++) cluster.member(1).propose(`${i}`, 20);
    cluster.turn(1);
    cluster.deliver(1, 2);
    cluster.deliver(2, 1);
    assert.equal(cluster.node(1).compactionLimit, 7, 'no entries are retained for a follower that needs a snapshot');
    cluster.member(1).offer(3, 4);
    cluster.turn(1);
    cluster.deliver(1, 3);
    cluster.deliver(3, 1, 1);
    assert.equal(cluster.node(1).compactionLimit, 4, 'entries 5 to 7 are in flight and must be retained');
    cluster.settle();
    assert.equal(cluster.node(1).compactionLimit, 7);
  });
});

describe('a follower that receives a snapshot', () => {
  test('applies no entries during the install, even if the commit index advances', () => {
    const disks = { 1: diskWith([1, 1, 1], { term: 1, vote: 0, commit: 1 }) };
    const cluster = new Cluster({ voters: [1, 2, 3], disks, slowDisks: true });
    const one = cluster.member(1);
    const told = { from: 2, to: 1, term: 1, session: 1, compactionLimit: 0, round: 0 } as const;
    one.step({ type: 'append', ...told, commit: 1, index: 3, logTerm: 1, entries: [], last: 3 });
    one.process();
    assert.equal(one.applied, 1);
    one.step(snapshot({ from: 2, term: 1, index: 9, logTerm: 1 }));
    one.step({ type: 'heartbeat', ...told, commit: 3 });
    one.process();
    assert.equal(one.node.commit, 3);
    assert.equal(one.applied, 1, 'nothing is applied while the store is being replaced');
    one.failInstall();
    one.process();
    assert.equal(one.applied, 3);
    one.step(snapshot({ from: 2, term: 1, index: 9, logTerm: 1 }));
    one.process();
    cluster.complete(1);
    assert.deepEqual([one.node.commit, one.node.durableIndex, one.node.lastIndex, one.applied], [9, 9, 9, 9]);
    assert.deepEqual([one.node.firstIndex, one.node.termAt(9), one.node.logBytes], [10, 1, 0]);
  });

  test('ignores durability notifications for the log that the snapshot replaced', () => {
    const cluster = new Cluster({ voters: [1, 2, 3], slowDisks: true });
    const one = cluster.member(1);
    const records = [1, 2, 3].map((index) => ({ index, term: 1, bytes: 100, text: '' }));
    const told = { from: 2, to: 1, term: 1, session: 1, commit: 0, compactionLimit: 0, round: 0 } as const;
    one.step({ type: 'append', ...told, index: 0, logTerm: 0, entries: [], last: 3, records });
    one.process();
    cluster.complete(1, 1);
    one.step({
      type: 'append',
      ...told,
      index: 3,
      logTerm: 1,
      entries: [],
      last: 4,
      records: [{ ...records[0], index: 4 } as never],
    });
    one.process();
    one.step(snapshot({ from: 2, term: 1, index: 6, logTerm: 1 }));
    one.process();
    one.complete();
    one.reports.reverse();
    one.report();
    one.process();
    assert.deepEqual([one.node.durableIndex, one.node.lastIndex], [6, 6]);
    one.step({
      type: 'append',
      ...told,
      index: 6,
      logTerm: 1,
      entries: [],
      last: 7,
      records: [{ ...records[0], index: 7 } as never],
    });
    one.process();
    assert.equal(one.node.durableIndex, 6, 'entry 7 is not durable before its own notification');
    cluster.complete(1);
    assert.equal(one.node.durableIndex, 7);
  });

  test('keeps its term and vote, and does not write a new hard state', () => {
    const cluster = new Cluster({ voters: [1, 2, 3], slowDisks: true, preVote: false, checkQuorum: false });
    const one = cluster.member(1);
    one.step({ type: 'vote', from: 3, to: 1, term: 5, index: 0, logTerm: 0, isTransfer: false });
    one.process();
    cluster.complete(1);
    one.step(snapshot({ from: 3, term: 5, index: 6, logTerm: 5 }));
    one.process();
    cluster.complete(1);
    assert.deepEqual(one.disk.hardState, { term: 5, vote: 3, commit: 0 });
    one.crash();
    one.restart();
    assert.deepEqual([one.node.term, one.node.commit, one.node.lastIndex], [5, 6, 6]);
    one.step({ type: 'vote', from: 2, to: 1, term: 5, index: 99, logTerm: 5, isTransfer: false });
    one.process();
    assert.deepEqual(cluster.take(1, 2), [{ type: 'voteReply', from: 1, to: 2, term: 5, granted: false }]);
  });

  test('ignores a second snapshot while the first is being installed (raft-rs#417)', () => {
    const cluster = new Cluster({ voters: [1, 2, 3], slowDisks: true });
    const one = cluster.member(1);
    for (const index of [6, 8]) {
      one.step(snapshot({ from: 2, term: 1, index, logTerm: 1 }));
      one.process();
      cluster.complete(1, 1);
    }
    assert.equal(one.node.lastIndex, 6);
    one.step(snapshot({ from: 2, term: 1, index: 8, logTerm: 1 }));
    one.process();
    cluster.complete(1);
    assert.equal(one.node.lastIndex, 8);
  });

  test('acknowledges ReadIndex rounds during the install', () => {
    const cluster = new Cluster({ voters: [1, 2, 3], slowDisks: true });
    const one = cluster.member(1);
    one.step(snapshot({ from: 2, term: 1, index: 6, logTerm: 1, round: 3 }));
    one.process();
    cluster.complete(1, 1);
    const rounds = () => cluster.take(1, 2).flatMap((m) => ('round' in m ? [m.round] : []));
    assert.deepEqual(rounds(), [3]);
    const told = { from: 2, to: 1, term: 1, session: 1, commit: 0, compactionLimit: 0 } as const;
    one.step({ type: 'append', ...told, round: 4, index: 6, logTerm: 1, entries: [], last: 6 });
    one.process();
    assert.deepEqual(rounds(), [4]);
    assert.equal(one.node.installing, true);
  });

  test('throws if onInstalled reports an index that is not being installed', () => {
    const cluster = new Cluster({ voters: [1, 2, 3], slowDisks: true });
    assert.throws(() => cluster.node(1).onInstalled(6, group(1, 2, 3)), InvariantError);
    cluster.member(1).step(snapshot({ from: 2, term: 1, index: 6, logTerm: 1 }));
    cluster.member(1).process();
    cluster.complete(1, 1);
    assert.throws(() => cluster.node(1).onInstalled(5, group(1, 2, 3)), InvariantError);
  });
});
