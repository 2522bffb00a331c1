// Counts the probes that a new leader needs to find the last index at which a follower's log matches its own. Modelled
// on FastLogRejection in etcd-io/raft.

import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { diskWith, TestCluster } from './harness.js';

/**
 * Returns every valid log up to the given length and term. A log is represented by the terms of its entries, which
 * never decrease.
 */
function allLogs(maxLength: number, maxTerm: number): number[][] {
  const logs: number[][] = [[]];
  // The loop also visits the logs that it appends.
  for (const log of logs) {
    if (log.length === maxLength) continue;
    for (let next = log.at(-1) ?? 1; next <= maxTerm; next++) logs.push([...log, next]);
  }
  return logs;
}

/** Returns whether two logs satisfy Log Matching: if they agree at an index, they agree at all earlier indexes. */
function couldCoexist(a: readonly number[], b: readonly number[]): boolean {
  return a.every((term, i) => term !== b[i] || a.slice(0, i).every((earlier, at) => earlier === b[at]));
}

/** Elects replica 1 and replicates its log to replica 2. Returns the number of appends that replica 2 rejected. */
function countRejections(leaderLog: readonly number[], followerLog: readonly number[]): number {
  const term = Math.max(...leaderLog, ...followerLog, 1);
  const hardState = { term, vote: 0, commit: 0 };
  const disks = {
    1: diskWith(leaderLog, hardState),
    2: diskWith(followerLog, hardState),
    3: diskWith(leaderLog, hardState),
  };
  const cluster = new TestCluster({ voters: [1, 2, 3], disks, preVote: false });
  // Cut the link between 1 and 2 during the election, so that no probe is exchanged before counting starts.
  cluster.partition(1, 2);
  cluster.elect(1);
  cluster.heal();
  let rejections = 0;
  // `progress()[1]` is the leader's view of replica 2.
  for (let rounds = 0; cluster.raft(1).progress()[1]?.match !== cluster.raft(1).lastIndex; rounds++) {
    assert.ok(rounds < 50, 'the follower did not catch up within 50 rounds');
    cluster.tick(1); // The partition dropped the first probe. The reply to a heartbeat triggers the next one.
    // Deliver the leader's messages, and count the rejections among the replies before passing them on.
    while (cluster.deliver(1, 2) > 0) {
      const replies = cluster.takeMessages(2, 1);
      rejections += replies.filter((m) => m.type === 'appendReply' && !m.granted).length;
      for (const reply of replies) cluster.replica(1).step(reply);
      cluster.turn(1);
    }
  }
  assert.deepEqual(
    cluster.replica(2).records.map((r) => r.term),
    cluster.replica(1).records.map((r) => r.term),
  );
  return rejections;
}

describe('fast log backtracking', () => {
  test('for any pair of logs, the follower rejects at most one append per conflicting term, plus one', () => {
    const logs = allLogs(4, 4);
    let pairs = 0;
    for (const leaderLog of logs) {
      for (const followerLog of logs) {
        if (!couldCoexist(leaderLog, followerLog)) continue;
        pairs++;
        const firstConflict = followerLog.findIndex((term, i) => term !== leaderLog[i]);
        const conflicting = firstConflict < 0 ? [] : followerLog.slice(firstConflict);
        const maxRejections = new Set(conflicting).size + 1;
        const rejections = countRejections(leaderLog, followerLog);
        assert.ok(
          rejections <= maxRejections,
          `leader [${leaderLog}], follower [${followerLog}]: ${rejections} rejections, expected at most ${maxRejections}`,
        );
      }
    }
    // Guard against a filter that skips almost all pairs.
    assert.ok(pairs > 1_000, `${pairs}`);
  });

  test('when 100 entries of one term conflict, the logs match after at most two rejections', () => {
    const common = [1, 1, 1];
    const leaderLog = [...common, ...new Array<number>(100).fill(3)];
    const followerLog = [...common, ...new Array<number>(100).fill(2)];
    assert.ok(countRejections(leaderLog, followerLog) <= 2);
  });
});
