// Replication edge cases. Parentheses in a title name the source: a test, issue or commit of etcd-io/raft, raft-rs,
// openraft or the MIT 6.824 labs. Longer scenarios are in transcripts/.
//
// The Raft core sees only the sizes of entries, so its own `propose` takes a number of bytes.
//
// The leader starts a new *replication session* whenever it resets a follower's progress, and replies echo the
// session's number.

import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { TestCluster } from './harness.js';

describe('replication', () => {
  test('one entry may exceed the uncommitted limit, and further proposals are rejected until it commits (UncommittedEntryLimit)', () => {
    const cluster = new TestCluster({ voters: [1, 2, 3], uncommittedBytesMax: 1_000 });
    cluster.elect(1);
    cluster.isolate(1);
    assert.ok(cluster.replica(1).propose('larger than the limit', 5_000) > 0);
    assert.deepEqual(cluster.raft(1).propose(1), { rejected: 'uncommitted-limit' });
    cluster.heal();
    cluster.turn(1);
    for (const id of [2, 3]) cluster.raft(1).onUnreachable(id);
    cluster.stabilize();
    assert.ok(cluster.replica(1).propose('fits', 1_000) > 0);
  });

  test("uncommitted entries from a leader's earlier term do not count against its limit after re-election (raft-rs 5512)", () => {
    const basicRaft = { preVote: false, checkQuorum: false };
    const cluster = new TestCluster({ voters: [1, 2, 3], uncommittedBytesMax: 1_000, ...basicRaft });
    cluster.elect(1);
    cluster.isolate(1);
    assert.ok(cluster.replica(1).propose('lost', 1_000) > 0);
    assert.deepEqual(cluster.raft(1).propose(1), { rejected: 'uncommitted-limit' });
    cluster.turn(1);
    cluster.elect(2);
    cluster.heal();
    for (let i = 0; i < 3; i++) {
      cluster.tick(2);
      cluster.stabilize();
    }
    assert.equal(cluster.raft(1).commit, cluster.raft(2).commit);
    cluster.elect(1);
    assert.ok(cluster.replica(1).propose('fits', 1_000) > 0);
  });

  test('a replica that is not the leader rejects proposals (NodeProposeWaitDropped)', () => {
    const cluster = new TestCluster({ voters: [1, 2, 3] });
    assert.deepEqual(cluster.raft(1).propose(100), { rejected: 'not-leader' });
    cluster.elect(1);
    assert.deepEqual(cluster.raft(2).propose(100), { rejected: 'not-leader' });
  });

  test('the leader sends no further append until its probe is acknowledged (MsgAppRespWaitReset)', () => {
    const cluster = new TestCluster({ voters: [1, 2, 3], preVote: false });
    cluster.elect(1);
    // After a broken connection, the leader probes the follower with one append at a time.
    cluster.raft(1).onUnreachable(2);
    cluster.turn(1);
    assert.equal(cluster.takeMessages(1, 2).length, 1);
    cluster.replica(1).propose('x');
    cluster.turn(1);
    assert.equal(cluster.takeMessages(1, 2).length, 0);
    // `health` is the state of the sender's disk.
    const m = {
      type: 'appendReply',
      health: 'healthy',
      from: 2,
      to: 1,
      term: 1,
      session: 1,
      granted: true,
      index: 1,
    } as const;
    cluster.replica(1).step(m);
    cluster.turn(1);
    assert.deepEqual(
      cluster.takeMessages(1, 2).map((a) => a.type === 'append' && a.last),
      [2],
    );
  });

  test("reordered and duplicated rejections do not move a follower's next index below its match index (LogReplicationWithReorderedMessage)", () => {
    const cluster = new TestCluster({ voters: [1, 2, 3] });
    cluster.elect(1);
    for (const text of ['a', 'b', 'c']) {
      cluster.replica(1).propose(text);
      cluster.turn(1);
    }
    const appends = cluster.takeMessages(1, 2);
    for (const m of [...appends].reverse()) {
      cluster.replica(2).step(m);
      cluster.turn(2);
    }
    const replies = cluster.takeMessages(2, 1);
    for (const m of [...replies, ...replies]) {
      cluster.replica(1).step(m);
      cluster.turn(1);
    }
    const [, progress] = cluster.raft(1).progress();
    assert.ok(progress && progress.match === 2 && progress.next > progress.match);
    cluster.stabilize();
    assert.equal(cluster.replica(2).applied, 4);
  });

  test('a late or duplicated acknowledgement does not lower the match index', () => {
    const cluster = new TestCluster({ voters: [1, 2, 3] });
    cluster.elect(1);
    cluster.replica(1).propose('a');
    cluster.turn(1);
    cluster.deliver(1, 2);
    const oldAcks = cluster.takeMessages(2, 1);
    cluster.replica(1).propose('b');
    cluster.stabilize();
    for (const m of [...oldAcks, ...oldAcks]) cluster.replica(1).step(m);
    cluster.stabilize();
    assert.deepEqual(
      cluster
        .raft(1)
        .progress()
        .map((p) => p.match),
      [3, 3, 3],
    );
  });

  test('a reply from an earlier replication session does not advance the match index (raft 349)', () => {
    const cluster = new TestCluster({ voters: [1, 2, 3] });
    cluster.elect(1);
    cluster.isolate(2);
    cluster.replica(1).propose('x');
    cluster.stabilize();
    const staleReply = {
      type: 'appendReply',
      health: 'healthy',
      from: 2,
      to: 1,
      term: 1,
      // Any number other than the follower's current session counts as stale.
      session: 77,
      granted: true,
      index: 2,
    } as const;
    cluster.replica(1).step(staleReply);
    assert.equal(cluster.raft(1).progress()[1]?.match, 1);
  });

  test('a reply from a non-member does not advance the commit index', () => {
    const cluster = new TestCluster({ voters: [1, 2, 3] });
    cluster.elect(1);
    cluster.replica(1).propose('x');
    cluster.turn(1); // The entry is now durable on the leader, so one valid acknowledgement would commit it.
    const ack = {
      type: 'appendReply',
      health: 'healthy',
      to: 1,
      term: 1,
      granted: true,
      index: 2,
    } as const;
    for (const session of [0, 1, 2, 3]) cluster.replica(1).step({ ...ack, from: 9, session });
    assert.equal(cluster.raft(1).commit, 1);
  });

  test("an append below a follower's compacted index is acknowledged (openraft 71a290cd)", () => {
    const cluster = new TestCluster({ voters: [1, 2, 3] });
    cluster.elect(1);
    for (const text of ['a', 'b', 'c']) cluster.replica(1).propose(text);
    cluster.turn(1);
    const [oldAppend] = cluster.takeMessages(1, 2);
    assert.ok(oldAppend);
    cluster.replica(2).step(oldAppend);
    cluster.stabilize();
    cluster.tick(1);
    cluster.stabilize();
    cluster.replica(2).compact(3);
    cluster.replica(2).step(oldAppend);
    cluster.turn(2);
    assert.deepEqual(
      cluster.takeMessages(2, 1).map((m) => m.type === 'appendReply' && [m.granted, m.granted ? m.index : m.prevIndex]),
      [[true, 4]],
    );
    // `epoch` counts truncations, so the log was never truncated. `termAt(1)` returns 0 because entry 1 is still
    // compacted.
    assert.deepEqual([cluster.raft(2).epoch, cluster.raft(2).lastIndex, cluster.raft(2).termAt(1)], [0, 4, 0]);
  });

  test('a follower that needs compacted entries enters snapshot state and receives only heartbeats (SlowFollowerAfterCompaction)', () => {
    const cluster = new TestCluster({ voters: [1, 2, 3], catchUpBytesMax: 100 });
    cluster.elect(1);
    cluster.isolate(3);
    for (const text of ['a', 'b', 'c']) cluster.replica(1).propose(text);
    cluster.stabilize();
    cluster.replica(1).compact(4);
    cluster.heal();
    cluster.raft(1).onUnreachable(3);
    cluster.turn(1);
    assert.equal(cluster.raft(1).progress()[2]?.state, 'snapshot');
    cluster.replica(1).propose('d');
    cluster.tick(1);
    const types = cluster.takeMessages(1, 3).map((m) => m.type);
    assert.deepEqual([...new Set(types)], ['heartbeat']);
  });

  test('an entry larger than the append limit and the in-flight limit is still replicated', () => {
    const cluster = new TestCluster({
      voters: [1, 2],
      appendBytesMax: 100,
      inflightBytesMax: 50,
      inflightMessagesMax: 1,
    });
    cluster.elect(1);
    for (let i = 0; i < 5; i++) cluster.replica(1).propose(`${i}`, 1_000);
    cluster.stabilize();
    assert.equal(cluster.replica(2).applied, 6);
  });

  test('a partitioned leader stops appending at the uncommitted limit (BoundedLogGrowthWithPartition)', () => {
    const cluster = new TestCluster({ voters: [1, 2, 3], uncommittedBytesMax: 1_600, checkQuorum: false });
    cluster.elect(1);
    cluster.isolate(1);
    for (let i = 0; i < 1_000; i++) cluster.replica(1).propose(`${i}`);
    // The no-op entry, and 16 entries of the default size of 100 bytes.
    assert.equal(cluster.raft(1).lastIndex, 1 + 16);
  });

  test('an idle group exchanges two messages per follower and heartbeat (MIT Count)', () => {
    const cluster = new TestCluster({ voters: [1, 2, 3] });
    cluster.elect(1);
    let messages = 0;
    for (let i = 0; i < 10; i++) {
      cluster.tick(1);
      for (const id of [2, 3]) messages += cluster.deliver(1, id) + cluster.deliver(id, 1);
    }
    assert.equal(messages, 10 * 2 * 2);
  });

  test('without faults, each payload is sent to each follower once (MIT RPCBytes)', () => {
    let bytes = 0;
    const cluster = new TestCluster({
      voters: [1, 2, 3],
      onEvent: (event) => {
        if (event.kind === 'send') for (const r of event.message.records ?? []) bytes += r.bytes;
      },
    });
    cluster.elect(1);
    bytes = 0;
    for (let i = 0; i < 10; i++) {
      cluster.replica(1).propose('x', 5_000);
      cluster.stabilize();
    }
    assert.equal(bytes, 2 * 10 * 5_000);
  });
});
