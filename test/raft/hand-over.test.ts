// Leadership transfer: the choice of transferee, timing, and failure cases. The message flow is shown in
// test/raft/transcripts/hand-over.txt.

import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import type { Health } from '../../ts/raft/index.js';
import { Cluster, CONFIG_DEFAULT } from './harness.js';

const TICKS = CONFIG_DEFAULT.electionTicks;

/** Returns a cluster of five in which replica 1 is the leader and has received each follower's disk health. */
function led(health: { readonly [id: number]: Health } = {}, slowDisks = false): Cluster {
  const ids = [1, 2, 3, 4, 5];
  const cluster = new Cluster({ voters: ids, slowDisks });
  cluster.elect(1);
  for (const id of ids.slice(1)) cluster.node(id).setHealth(health[id] ?? 'well');
  cluster.tick(1);
  cluster.settle();
  return cluster;
}

const leaderOf = (cluster: Cluster) => [...cluster.members.values()].find((m) => m.node.role === 'leader')?.id;

describe('leadership transfer', () => {
  test('with followers of mixed health, the healthiest one that can campaign becomes the leader', () => {
    const after = (health: { readonly [id: number]: Health }) => {
      const cluster = led(health);
      cluster.node(1).transferLeadership();
      cluster.settle();
      return leaderOf(cluster);
    };
    assert.equal(after({ 2: 'full', 3: 'doubtful', 4: 'stalled', 5: 'well' }), 5);
    assert.equal(after({ 2: 'full', 3: 'doubtful', 4: 'stalled', 5: 'stalled' }), 3);
    assert.equal(after({ 2: 'stalled', 3: 'stalled', 4: 'stalled', 5: 'stalled' }), 1);
    const cluster = led();
    cluster.node(2).setVotingEnabled(false);
    cluster.tick(1);
    cluster.settle();
    cluster.node(1).transferLeadership();
    assert.equal(cluster.node(1).transferee, 3);
  });

  test('when all followers have full disks, a stalled leader transfers leadership and a full leader does not', () => {
    const allFull = { 2: 'full', 3: 'full', 4: 'full', 5: 'full' } as const;
    for (const [health, expected] of [
      ['full', 1],
      ['stalled', 2],
    ] as const) {
      const cluster = led(allFull);
      cluster.node(1).setHealth(health);
      cluster.settle();
      assert.equal(leaderOf(cluster), expected, health);
    }
  });

  test('the leader sends timeoutNow only after all its proposals are committed and locally durable', () => {
    const cluster = led({}, true);
    cluster.member(1).propose('x');
    cluster.node(1).transferLeadership();
    cluster.member(1).propose('batched before the transfer');
    const called = () => cluster.take(1, 2).some((m) => m.type === 'timeoutNow');
    cluster.member(1).process();
    for (const id of [2, 3, 4, 5]) {
      cluster.deliver(1, id);
      cluster.complete(id);
      cluster.deliver(id, 1);
    }
    assert.deepEqual([called(), cluster.node(1).commit], [false, cluster.node(1).lastIndex]);
    cluster.complete(1);
    assert.equal(called(), true);
    assert.equal(cluster.member(1).propose('too late'), 0);
  });

  test("if the leader's own write is stuck, it sends timeoutNow after half an election timeout", () => {
    const cluster = led({}, true);
    cluster.member(1).propose('x');
    cluster.node(1).transferLeadership();
    cluster.member(1).process();
    for (const id of [2, 3, 4, 5]) {
      cluster.deliver(1, id);
      cluster.complete(id);
      cluster.deliver(id, 1);
    }
    for (let tick = 1; tick <= TICKS / 2; tick++) {
      assert.equal(
        cluster.take(1, 2).some((m) => m.type === 'timeoutNow'),
        false,
      );
      cluster.tick(1);
    }
    cluster.settle();
    assert.equal(leaderOf(cluster), 2);
  });

  test('if transfers keep failing, the leader backs off between attempts but still accepts an explicit request', () => {
    const cluster = new Cluster({ voters: [1, 2, 3], slowDisks: true });
    cluster.elect(1);
    cluster.member(1).propose('x'); // Two of the three disks never complete this write, so it is not committed.
    cluster.node(1).setHealth('full');
    let away = 0;
    for (let tick = 0; tick < 100 * TICKS; tick++) {
      cluster.tick(1);
      cluster.member(1).process();
      for (const id of [2, 3]) {
        cluster.deliver(1, id);
        if (id === 2) cluster.complete(id);
        cluster.deliver(id, 1);
      }
      if (cluster.node(1).transferee !== 0) away += 1;
    }
    assert.equal(cluster.node(1).role, 'leader');
    assert.ok(away > 0 && away < 10 * TICKS, `transfers were in progress for ${away / TICKS} of 100 election timeouts`);
    assert.equal(cluster.node(1).transferLeadership(), true);
  });

  test('when the transferee becomes unreachable, the transfer is aborted and proposals resume', () => {
    const cluster = led();
    cluster.node(1).transferLeadership();
    assert.equal(cluster.node(1).transferee, 2);
    cluster.node(1).onUnreachable(2);
    assert.equal(cluster.node(1).transferee, 0);
    assert.notEqual(cluster.member(1).propose('accepted'), 0);
  });
});

describe('receiving timeoutNow', () => {
  const call = (from: number, term: number) => ({ type: 'timeoutNow', from, to: 2, term }) as const;

  test("a follower ignores timeoutNow unless it comes from the current term's leader", () => {
    const cluster = led();
    for (const m of [call(3, 1), call(1, 0), call(3, 7)]) {
      cluster.member(2).step(m);
      assert.equal(cluster.node(2).role, 'follower', JSON.stringify(m));
    }
    const { term } = cluster.node(2);
    cluster.member(2).step(call(1, term));
    assert.equal(cluster.node(2).role, 'follower', 'term 7 has no leader yet');
  });

  test('a follower with a stalled disk or with voting disabled ignores timeoutNow', () => {
    for (const hinder of [
      (c: Cluster) => c.node(2).setHealth('stalled'),
      (c: Cluster) => c.node(2).setVotingEnabled(false),
    ]) {
      const cluster = led();
      hinder(cluster);
      cluster.member(2).step(call(1, 1));
      assert.equal(cluster.node(2).role, 'follower');
    }
  });

  test('a follower with a live leader ignores a vote request unless it is part of a transfer', () => {
    const cluster = led();
    const vote = { type: 'vote', from: 3, to: 2, term: 2, index: 9, logTerm: 1 } as const;
    cluster.member(2).step({ ...vote, isTransfer: false });
    assert.equal(cluster.node(2).term, 1);
    cluster.member(2).step({ ...vote, isTransfer: true });
    assert.equal(cluster.node(2).term, 2);
  });
});

test('a replica with worse disk health campaigns later, and one with a stalled disk does not campaign', () => {
  const patience = (health: Health) => {
    const cluster = new Cluster({ voters: [1, 2, 3] });
    cluster.node(1).setHealth(health);
    for (let ticks = 1; ticks < 10 * TICKS; ticks++) {
      cluster.node(1).tick();
      if (cluster.node(1).role !== 'follower') return ticks / TICKS;
    }
    return Number.POSITIVE_INFINITY;
  };
  assert.deepEqual((['well', 'doubtful', 'full', 'stalled'] as const).map(patience), [
    1,
    2,
    3,
    Number.POSITIVE_INFINITY,
  ]);
});

test('the leader reports full disks only if they, together with unreachable voters, block a quorum', () => {
  const cluster = new Cluster({ voters: [1, 2, 3] });
  cluster.elect(1);
  const heard = () => {
    cluster.tick(1);
    cluster.settle();
    return cluster.node(1).blockingFullDisks;
  };
  assert.deepEqual(heard(), []);
  cluster.node(2).setHealth('full');
  assert.deepEqual(heard(), []);
  cluster.node(3).setHealth('full');
  assert.deepEqual(heard(), [2, 3]);
  cluster.node(3).setHealth('well');
  assert.deepEqual(heard(), []);
  cluster.isolate(3);
  for (let i = 0; i < 2 * TICKS; i++) heard();
  assert.deepEqual(heard(), [2]);
});
