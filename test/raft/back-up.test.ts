// Counts the probes that a new leader needs to find the last index at which a follower's log matches its own. Modelled
// on FastLogRejection in etcd-io/raft.

import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { Cluster, diskWith } from './harness.js';

/** Returns every valid log up to the given length and term, as a non-decreasing list of terms. */
function logs(length: number, term: number): number[][] {
  const found: number[][] = [[]];
  for (const log of found) {
    if (log.length === length) continue;
    for (let next = log.at(-1) ?? 1; next <= term; next++) found.push([...log, next]);
  }
  return found;
}

/** Returns whether two logs satisfy Log Matching: if they agree at an index, they agree at all earlier indexes. */
function couldCoexist(a: readonly number[], b: readonly number[]): boolean {
  return a.every((term, i) => term !== b[i] || a.slice(0, i).every((earlier, at) => earlier === b[at]));
}

/** Elects replica 1 and replicates its log to replica 2. Returns the number of appends that replica 2 rejected. */
function refusals(mine: readonly number[], theirs: readonly number[]): number {
  const term = Math.max(...mine, ...theirs, 1);
  const hardState = { term, vote: 0, commit: 0 };
  const disks = { 1: diskWith(mine, hardState), 2: diskWith(theirs, hardState), 3: diskWith(mine, hardState) };
  const cluster = new Cluster({ voters: [1, 2, 3], disks, preVote: false });
  cluster.cut(1, 2);
  cluster.elect(1);
  cluster.heal();
  let refused = 0;
  for (let rounds = 0; cluster.node(1).progress()[1]?.match !== cluster.node(1).lastIndex; rounds++) {
    assert.ok(rounds < 50, 'the follower did not catch up within 50 rounds');
    cluster.tick(1); // The first probe was dropped. A heartbeat reply triggers the next one.
    while (cluster.deliver(1, 2) > 0) {
      const replies = cluster.take(2, 1);
      refused += replies.filter((m) => m.type === 'appendReply' && !m.granted).length;
      for (const reply of replies) cluster.member(1).step(reply);
      cluster.turn(1);
    }
  }
  assert.deepEqual(
    cluster.member(2).records.map((r) => r.term),
    cluster.member(1).records.map((r) => r.term),
  );
  return refused;
}

describe('fast log backtracking', () => {
  test('for any pair of logs, the follower rejects at most one append per conflicting term, plus one', () => {
    const all = logs(4, 4);
    let pairs = 0;
    for (const mine of all) {
      for (const theirs of all) {
        if (!couldCoexist(mine, theirs) || (theirs.at(-1) ?? 0) > (mine.at(-1) ?? 0) + 4) continue;
        pairs++;
        const agree = theirs.findIndex((term, i) => term !== mine[i]);
        const beyond = agree < 0 ? [] : theirs.slice(agree);
        const most = new Set(beyond).size + 1;
        const refused = refusals(mine, theirs);
        assert.ok(refused <= most, `leader [${mine}], follower [${theirs}]: ${refused} rejections, expected at most ${most}`);
      }
    }
    assert.ok(pairs > 1_000, `${pairs}`);
  });

  test('when 100 entries of one term conflict, the logs match after at most two rejections', () => {
    const common = [1, 1, 1];
    const mine = [...common, ...new Array<number>(100).fill(3)];
    const theirs = [...common, ...new Array<number>(100).fill(2)];
    assert.ok(refusals(mine, theirs) <= 2);
  });
});
