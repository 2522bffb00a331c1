// The requirements of the Raft paper, by section (Ongaro and Ousterhout 2014, §5.1 to §5.4). Reads are covered in
// reads.test.ts.
//
// A vote or leader of 0 means none. In a message, `index` and `logTerm` identify the entry before an append, or a
// candidate's last entry. An append ends at index `last`. The message fields that the paper lacks (`session`,
// `compactionLimit`, `health`, `isTransfer`) do not matter here; ts/raft/messages.ts describes them.

import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import type { Append, Message } from '../../../ts/raft/index.js';
import { type ClusterOptions, type Disk, diskWith, TestCluster, type WireMessage } from './harness.js';

const BASIC_RAFT = { preVote: false, checkQuorum: false };

function threeReplicas(options: Partial<ClusterOptions> = {}): TestCluster {
  return new TestCluster({ voters: [1, 2, 3], ...BASIC_RAFT, ...options });
}

// When an append is delivered, the harness fills `entries` from `records`, which are entries with their payloads.
const emptyAppend = (from: number, to: number, term: number): Message => ({
  type: 'append',
  from,
  to,
  term,
  session: 1,
  commit: 0,
  compactionLimit: 0,
  index: 0,
  logTerm: 0,
  entries: [],
  last: 0,
});

/** Returns a cluster in which replica 1 has `role`, and has no messages in flight to the others. */
function clusterWithRole(role: 'follower' | 'candidate' | 'leader'): TestCluster {
  const cluster = threeReplicas();
  if (role !== 'follower') cluster.raft(1).campaign();
  if (role === 'leader') cluster.stabilize();
  cluster.turn(1);
  for (const id of [2, 3]) cluster.takeMessages(1, id);
  assert.equal(cluster.raft(1).role, role);
  return cluster;
}

describe('§5.1 basics', () => {
  for (const role of ['follower', 'candidate', 'leader'] as const) {
    test(`a ${role} that receives a higher term becomes a follower in that term`, () => {
      const cluster = clusterWithRole(role);
      cluster.replica(1).step(emptyAppend(2, 1, 9));
      assert.deepEqual([cluster.raft(1).role, cluster.raft(1).term, cluster.raft(1).leader], ['follower', 9, 2]);
    });
  }

  test('a request with a stale term is rejected with the current term', () => {
    const disks = { 1: diskWith([], { term: 5, vote: 0, commit: 0 }) };
    const cluster = threeReplicas({ disks });
    cluster.replica(1).step({ type: 'vote', from: 2, to: 1, term: 4, index: 9, logTerm: 4, isTransfer: false });
    cluster.replica(1).step(emptyAppend(3, 1, 4));
    cluster.turn(1);
    assert.deepEqual([cluster.raft(1).leader, cluster.raft(1).lastIndex], [0, 0]);
    const replies = [...cluster.takeMessages(1, 2), ...cluster.takeMessages(1, 3)];
    assert.equal(replies.length, 2);
    for (const m of replies) {
      assert.deepEqual([m.term, 'granted' in m && m.granted], [5, false]);
    }
  });

  test('a reply with a stale term is ignored', () => {
    const cluster = clusterWithRole('leader');
    const { term, lastIndex } = cluster.raft(1);
    cluster.replica(1).propose('x');
    cluster.turn(1); // The entry is now durable on the leader, so one valid acknowledgement would commit it.
    const staleReply = { from: 2, to: 1, term: term - 1, session: 1, granted: true, index: lastIndex + 1 } as const;
    cluster.replica(1).step({ type: 'appendReply', health: 'healthy', ...staleReply });
    assert.equal(cluster.raft(1).commit, lastIndex);
  });
});

describe('§5.2 leader election', () => {
  test('a new replica starts as a follower', () => {
    assert.equal(threeReplicas().raft(1).role, 'follower');
  });

  test('a leader sends a heartbeat to every follower when the heartbeat interval elapses', () => {
    const cluster = clusterWithRole('leader');
    cluster.tick(1);
    for (const id of [2, 3])
      assert.deepEqual(
        cluster.takeMessages(1, id).map((m) => m.type),
        ['heartbeat'],
      );
  });

  for (const role of ['follower', 'candidate'] as const) {
    test(`a ${role} that receives no message for an election timeout starts an election in a new term`, () => {
      const cluster = clusterWithRole(role);
      const { term } = cluster.raft(1);
      // Tick replica 1 twenty times, which exceeds the longest election timeout.
      cluster.tick(1, 20);
      assert.equal(cluster.raft(1).role, 'candidate');
      assert.ok(cluster.raft(1).term > term);
      const requests = cluster.takeMessages(1, 2);
      assert.ok(requests.length > 0 && requests.every((m) => m.type === 'vote'));
      assert.equal(cluster.replica(1).disk.hardState.vote, 1);
    });
  }

  test('a follower that receives regular appends does not campaign', () => {
    const cluster = clusterWithRole('follower');
    for (let tick = 0; tick < 50; tick++) {
      cluster.tick(1);
      if (tick % 5 === 0) cluster.replica(1).step(emptyAppend(2, 1, 1));
    }
    assert.equal(cluster.raft(1).role, 'follower');
  });

  test('each jitter value gives a different election timeout, between one and two base timeouts', () => {
    const timeoutsInTicks = new Set<number>();
    for (let jitter = 0; jitter < 10; jitter++) {
      const cluster = threeReplicas({ electionJitter: () => jitter });
      let ticks = 0;
      for (; cluster.raft(1).role === 'follower'; ticks++) cluster.tick(1);
      timeoutsInTicks.add(ticks);
    }
    assert.deepEqual([...timeoutsInTicks], [10, 11, 12, 13, 14, 15, 16, 17, 18, 19]);
  });

  // Covers one to five voters, with every combination of votes. Each base-3 digit of `combination` is one peer's
  // response: 0 grants, 1 rejects, and 2 is no response.
  for (const size of [1, 2, 3, 4, 5]) {
    test(`with ${size} voters, a candidate wins with a quorum, loses when none is possible, and otherwise waits`, () => {
      const voters = Array.from({ length: size }, (_, i) => i + 1);
      for (let combination = 0; combination < 3 ** (size - 1); combination++) {
        const cluster = new TestCluster({ voters, ...BASIC_RAFT });
        cluster.raft(1).campaign();
        cluster.turn(1);
        let granted = 1;
        let rejected = 0;
        for (let from = 2, digits = combination; from <= size; from++, digits = Math.floor(digits / 3)) {
          if (digits % 3 === 2) continue;
          if (digits % 3 === 0) granted += 1;
          else rejected += 1;
          cluster.replica(1).step({ type: 'voteReply', from, to: 1, term: 1, granted: digits % 3 === 0 });
          cluster.turn(1);
        }
        const majority = Math.floor(size / 2) + 1;
        const expected = granted >= majority ? 'leader' : rejected > size - majority ? 'follower' : 'candidate';
        assert.equal(cluster.raft(1).role, expected, `${granted} granted and ${rejected} rejected of ${size}`);
      }
    });
  }

  test('a replica that has voted in a term grants its vote again only to the same candidate', () => {
    for (const [vote, candidate, granted] of [
      [0, 2, true],
      [0, 3, true],
      [2, 2, true],
      [3, 3, true],
      [2, 3, false],
      [3, 2, false],
    ] as const) {
      const cluster = threeReplicas({ disks: { 1: diskWith([], { term: 1, vote, commit: 0 }) } });
      cluster
        .replica(1)
        .step({ type: 'vote', from: candidate, to: 1, term: 1, index: 0, logTerm: 0, isTransfer: false });
      cluster.turn(1);
      assert.deepEqual(cluster.takeMessages(1, candidate), [
        { type: 'voteReply', from: 1, to: candidate, term: 1, granted },
      ]);
    }
  });

  test('a candidate becomes a follower when it receives an append with the same or a higher term', () => {
    for (const term of [1, 2]) {
      const cluster = clusterWithRole('candidate');
      cluster.replica(1).step(emptyAppend(2, 1, term));
      assert.deepEqual([cluster.raft(1).role, cluster.raft(1).term, cluster.raft(1).leader], ['follower', term, 2]);
    }
  });

  test('after a split vote, an election in the next term succeeds', () => {
    const cluster = threeReplicas();
    cluster.raft(1).campaign();
    cluster.raft(3).campaign();
    cluster.partition(2, 1);
    cluster.partition(2, 3);
    cluster.stabilize();
    assert.deepEqual([cluster.raft(1).role, cluster.raft(3).role], ['candidate', 'candidate']);
    cluster.heal();
    cluster.elect(3);
    assert.equal(cluster.raft(3).term, 2);
  });
});

describe('§5.3 log replication', () => {
  test('a leader appends a proposal and sends it to all followers in the same turn', () => {
    const cluster = clusterWithRole('leader');
    const { lastIndex, term } = cluster.raft(1);
    assert.equal(cluster.replica(1).propose('x'), lastIndex + 1);
    cluster.turn(1);
    for (const id of [2, 3]) {
      const [m] = cluster.takeMessages(1, id) as [Append & WireMessage];
      assert.deepEqual([m.type, m.index, m.logTerm, m.last], ['append', lastIndex, term, lastIndex + 1]);
      assert.deepEqual(
        m.records?.map((r) => r.text),
        ['x'],
      );
    }
  });

  test('an entry is committed once a quorum has stored it, and not before', () => {
    for (const [size, ackCount, commits] of [
      [1, 0, true],
      [3, 0, false],
      [3, 1, true],
      [3, 2, true],
      [5, 0, false],
      [5, 1, false],
      [5, 2, true],
      [5, 3, true],
    ] as const) {
      const voters = Array.from({ length: size }, (_, i) => i + 1);
      const cluster = new TestCluster({ voters, ...BASIC_RAFT });
      cluster.elect(1);
      cluster.replica(1).propose('x');
      cluster.turn(1);
      for (let id = 2; id < 2 + ackCount; id++) {
        cluster.deliver(1, id);
        cluster.deliver(id, 1);
      }
      // Index 1 is the leader's no-op entry, and index 2 the proposal.
      assert.equal(cluster.raft(1).commit, commits ? 2 : 1, `${ackCount} of ${size}`);
    }
  });

  test('when entries are committed, every replica applies them in log order', () => {
    const cluster = clusterWithRole('leader');
    for (const text of ['a', 'b', 'c']) cluster.replica(1).propose(text);
    cluster.stabilize();
    for (const replica of cluster.replicas.values()) {
      assert.deepEqual([replica.applied, replica.disk.records.map((r) => r.text)], [4, ['noop', 'a', 'b', 'c']]);
    }
  });

  test('committing an entry also commits all earlier entries, including those of previous terms', () => {
    for (const terms of [[], [2], [1, 2], [1]]) {
      const cluster = threeReplicas({ disks: { 1: diskWith(terms, { term: 2, vote: 0, commit: 0 }) } });
      cluster.elect(1);
      assert.equal(cluster.raft(1).commit, terms.length + 1);
      assert.equal(cluster.replica(3).applied, terms.length + 1);
    }
  });

  test('a follower rejects an append if its log lacks the preceding entry', () => {
    for (const [index, logTerm, granted] of [
      [0, 0, true],
      [1, 1, true],
      [2, 2, true],
      [1, 2, false],
      [2, 1, false],
      [3, 3, false],
    ] as const) {
      const cluster = threeReplicas({ disks: { 1: diskWith([1, 2], { term: 2, vote: 0, commit: 0 }) } });
      cluster.replica(1).step({ ...(emptyAppend(2, 1, 2) as Append), index, logTerm, last: index });
      cluster.turn(1);
      const [reply] = cluster.takeMessages(1, 2);
      assert.equal(reply?.type === 'appendReply' && reply.granted, granted, `${logTerm}/${index}`);
    }
  });

  test('a follower truncates its log at a conflicting entry, and keeps matching entries', () => {
    const cases = [
      // The follower starts with the terms [1, 2]. `terms` are those of the appended entries, and `log` is the expected
      // result.
      { index: 2, logTerm: 2, terms: [3], log: [1, 2, 3] },
      { index: 1, logTerm: 1, terms: [3, 4], log: [1, 3, 4] },
      { index: 0, logTerm: 0, terms: [1], log: [1, 2] },
      { index: 0, logTerm: 0, terms: [3], log: [3] },
      { index: 0, logTerm: 0, terms: [], log: [1, 2] },
      { index: 1, logTerm: 1, terms: [2], log: [1, 2] },
    ];
    for (const { index, logTerm, terms, log } of cases) {
      const cluster = threeReplicas({ disks: { 1: diskWith([1, 2], { term: 2, vote: 0, commit: 0 }) } });
      const records = terms.map((term, i) => ({ index: index + 1 + i, term, bytes: 100, text: '' }));
      cluster.replica(1).step({
        ...(emptyAppend(2, 1, 4) as Append),
        index,
        logTerm,
        last: index + terms.length,
        records,
      } as WireMessage);
      cluster.turn(1);
      assert.deepEqual(
        cluster.replica(1).disk.records.map((r) => r.term),
        log,
      );
    }
  });

  test("each follower log of figure 7 converges to the leader's log", () => {
    const leaderLog = [1, 1, 1, 4, 4, 5, 5, 6, 6, 6];
    const followers = [
      [1, 1, 1, 4, 4, 5, 5, 6, 6],
      [1, 1, 1, 4],
      [1, 1, 1, 4, 4, 5, 5, 6, 6, 6, 6],
      [1, 1, 1, 4, 4, 5, 5, 6, 6, 6, 7, 7],
      [1, 1, 1, 4, 4, 4, 4],
      [1, 1, 1, 2, 2, 2, 3, 3, 3, 3, 3],
    ];
    for (const terms of followers) {
      const disk = (t: number[]): Disk => diskWith(t, { term: 7, vote: 0, commit: 0 });
      const cluster = threeReplicas({ disks: { 1: disk(leaderLog), 2: disk(terms), 3: disk(leaderLog) } });
      cluster.elect(1);
      assert.deepEqual(
        cluster.replica(2).disk.records.map((r) => r.term),
        [...leaderLog, 8],
      );
    }
  });
});

describe('§5.4 safety', () => {
  test("a vote is granted only if the candidate's log is at least as up-to-date as the voter's", () => {
    const cases = [
      { log: [1], index: 1, logTerm: 1, granted: true },
      { log: [1], index: 2, logTerm: 1, granted: true },
      { log: [1, 1], index: 1, logTerm: 1, granted: false },
      { log: [1], index: 1, logTerm: 2, granted: true },
      { log: [1, 1], index: 1, logTerm: 2, granted: true },
      { log: [2], index: 1, logTerm: 1, granted: false },
      { log: [2], index: 2, logTerm: 1, granted: false },
      { log: [2, 2], index: 1, logTerm: 2, granted: false },
    ];
    for (const type of ['vote', 'preVote'] as const) {
      for (const { log, index, logTerm, granted } of cases) {
        const cluster = threeReplicas({ disks: { 1: diskWith(log, { term: 2, vote: 0, commit: 0 }) } });
        cluster.replica(1).step({ type, from: 2, to: 1, term: 3, index, logTerm, isTransfer: false });
        cluster.turn(1);
        const [reply] = cluster.takeMessages(1, 2);
        assert.equal(
          reply !== undefined && 'granted' in reply && reply.granted,
          granted,
          `voter log [${log}], candidate's last entry ${logTerm}/${index}`,
        );
      }
    }
  });

  test("a quorum commits an entry directly only if it is from the leader's current term", () => {
    const disks = { 1: diskWith([1, 2], { term: 2, vote: 0, commit: 0 }) };
    const cluster = threeReplicas({ disks });
    cluster.raft(1).campaign();
    cluster.turn(1);
    cluster.deliver(1, 2);
    cluster.deliver(2, 1);
    const ack = {
      type: 'appendReply',
      health: 'healthy',
      from: 2,
      to: 1,
      term: 3,
      session: 1,
      granted: true,
    } as const;
    cluster.replica(1).step({ ...ack, index: 1 });
    cluster.replica(1).step({ ...ack, index: 2 });
    assert.equal(cluster.raft(1).commit, 0);
    cluster.replica(1).step({ ...ack, index: 3 });
    assert.equal(cluster.raft(1).commit, 3);
  });

  test('a leader that receives a stale append does not change its log', () => {
    const cluster = clusterWithRole('leader');
    cluster.replica(1).propose('x');
    cluster.turn(1);
    // The epoch increases whenever log entries are replaced.
    const { epoch, lastIndex } = cluster.raft(1);
    cluster.replica(1).step({ ...(emptyAppend(2, 1, 0) as Append), index: 0, last: 0 });
    cluster.stabilize();
    assert.deepEqual([cluster.raft(1).epoch, cluster.raft(1).lastIndex], [epoch, lastIndex]);
  });
});
