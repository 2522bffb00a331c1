// Leadership transfer: the choice of transferee, timing, and failure cases. The message flow is shown in
// transcripts/leadership-transfer.txt.
//
// Replicas report their disk health to the leader, which prefers a healthy transferee. From best to worst, a disk is
// 'healthy', 'degraded' (recently full or stalled), 'full' or 'stalled' (writes do not complete). A `transferee` of 0
// means none.

import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import type { Health, RaftNode } from '../../../ts/raft/index.js';
import { DEFAULT_CONFIG, TestCluster } from './harness.js';

const ELECTION_TICKS = DEFAULT_CONFIG.electionTicks;

/**
 * Returns a cluster of five in which replica 1 is the leader and has received each follower's disk health. With
 * `slowDisks`, a write stays pending until the test completes it.
 */
function clusterWithLeader(health: { readonly [id: number]: Health } = {}, slowDisks = false): TestCluster {
  const ids = [1, 2, 3, 4, 5];
  const cluster = new TestCluster({ voters: ids, slowDisks });
  cluster.elect(1);
  for (const id of ids.slice(1)) cluster.raft(id).setHealth(health[id] ?? 'healthy');
  cluster.tick(1);
  cluster.stabilize();
  return cluster;
}

// Returns the id of the leader.
const leaderOf = (cluster: TestCluster) =>
  [...cluster.replicas.values()].find((replica) => replica.raft.role === 'leader')?.id;

describe('leadership transfer', () => {
  for (const event of ['forceSnapshot', 'onPeerLostLog'] as const)
    test(`a transfer ends if the transferee can no longer catch up from the log: ${event}`, () => {
      const leader = clusterWithLeader().raft(1);
      assert.ok(leader.transferLeadershipTo(2));
      leader[event](3);
      assert.equal(leader.transferee, 2);
      leader[event](2);
      assert.equal(leader.transferee, 0);
    });

  // Each event ends the transfer. No heartbeat is due at the timeout, because a heartbeat would also cause a Ready.
  const TRANSFER_FAILURES: Record<string, (cluster: TestCluster, leader: RaftNode) => void> = {
    timeout(cluster, leader) {
      cluster.tick(1, ELECTION_TICKS - 1);
      leader.tick();
    },
    'lost connection': (_, leader) => leader.onUnreachable(leader.transferee),
    'lost log': (_, leader) => leader.onPeerLostLog(leader.transferee),
    'forced snapshot': (_, leader) => leader.forceSnapshot(leader.transferee),
  };
  for (const [cause, failTransfer] of Object.entries(TRANSFER_FAILURES))
    test(`a removed leader whose transfer fails rejects commands, and steps down at once: ${cause}`, () => {
      const cluster = new TestCluster({ voters: [1, 2], heartbeatTicks: ELECTION_TICKS - 1, checkQuorum: false });
      cluster.elect(1);
      const leader = cluster.raft(1);
      assert.equal(cluster.replica(1).changeMembers({ voters: [2], learners: [] }), null);
      cluster.turn(1);
      // One round trip commits the joint configuration, and the next the final one.
      for (let roundTrip = 0; roundTrip < 2; roundTrip++) {
        cluster.deliver(1, 2);
        cluster.deliver(2, 1);
      }
      assert.deepEqual([leader.role, leader.transferee], ['leader', 2]);
      failTransfer(cluster, leader);
      // The requests that waited for the transfer are proposed before the next Ready.
      assert.deepEqual(leader.propose(1), { rejected: 'not-leader' });
      cluster.turn(1);
      assert.equal(leader.role, 'follower');
    });

  test('with followers of mixed health, the healthiest one that can campaign becomes the leader', () => {
    const leaderAfterTransfer = (health: { readonly [id: number]: Health }) => {
      const cluster = clusterWithLeader(health);
      cluster.raft(1).transferLeadership();
      cluster.stabilize();
      return leaderOf(cluster);
    };
    assert.equal(leaderAfterTransfer({ 2: 'full', 3: 'degraded', 4: 'stalled', 5: 'healthy' }), 5);
    assert.equal(leaderAfterTransfer({ 2: 'full', 3: 'degraded', 4: 'stalled', 5: 'stalled' }), 3);
    assert.equal(leaderAfterTransfer({ 2: 'stalled', 3: 'stalled', 4: 'stalled', 5: 'stalled' }), 1);
    const cluster = clusterWithLeader();
    // Replica 2 would be chosen first. With voting disabled it stays a voter, but neither votes nor campaigns.
    cluster.raft(2).setVotingEnabled(false);
    cluster.tick(1);
    cluster.stabilize();
    cluster.raft(1).transferLeadership();
    assert.equal(cluster.raft(1).transferee, 3);
  });

  test('when all followers have full disks, a stalled leader transfers leadership and a full leader does not', () => {
    const allFull = { 2: 'full', 3: 'full', 4: 'full', 5: 'full' } as const;
    for (const [health, expected] of [
      ['full', 1],
      ['stalled', 2],
    ] as const) {
      const cluster = clusterWithLeader(allFull);
      cluster.raft(1).setHealth(health);
      cluster.stabilize();
      assert.equal(leaderOf(cluster), expected, health);
    }
  });

  test('the leader sends timeoutNow only after all its proposals are committed and locally durable', () => {
    const cluster = clusterWithLeader({}, /* slowDisks */ true);
    cluster.replica(1).propose('x');
    cluster.raft(1).transferLeadership();
    // The transfer has begun, but this proposal is accepted because timeoutNow has not been sent yet.
    cluster.replica(1).propose('batched before the transfer');
    const sentTimeoutNow = () => cluster.takeMessages(1, 2).some((m) => m.type === 'timeoutNow');
    cluster.replica(1).processReady();
    for (const id of [2, 3, 4, 5]) {
      cluster.deliver(1, id);
      cluster.completeWrites(id);
      cluster.deliver(id, 1);
    }
    assert.deepEqual([sentTimeoutNow(), cluster.raft(1).commit], [false, cluster.raft(1).lastIndex]);
    cluster.completeWrites(1);
    assert.equal(sentTimeoutNow(), true);
    assert.equal(cluster.replica(1).propose('too late'), 0);
  });

  test("if the leader's own write is stuck, it sends timeoutNow after half an election timeout", () => {
    const cluster = clusterWithLeader({}, /* slowDisks */ true);
    cluster.replica(1).propose('x');
    cluster.raft(1).transferLeadership();
    cluster.replica(1).processReady();
    for (const id of [2, 3, 4, 5]) {
      cluster.deliver(1, id);
      cluster.completeWrites(id);
      cluster.deliver(id, 1);
    }
    for (let tick = 1; tick <= ELECTION_TICKS / 2; tick++) {
      assert.equal(
        cluster.takeMessages(1, 2).some((m) => m.type === 'timeoutNow'),
        false,
      );
      cluster.tick(1);
    }
    cluster.stabilize();
    assert.equal(leaderOf(cluster), 2);
  });

  test('if transfers keep failing, the leader backs off between attempts but still accepts an explicit request', () => {
    const cluster = new TestCluster({ voters: [1, 2, 3], slowDisks: true });
    cluster.elect(1);
    cluster.replica(1).propose('x'); // Two of the three disks never complete this write, so it is not committed.
    cluster.raft(1).setHealth('full');
    let transferTicks = 0;
    for (let tick = 0; tick < 100 * ELECTION_TICKS; tick++) {
      cluster.tick(1);
      cluster.replica(1).processReady();
      for (const id of [2, 3]) {
        cluster.deliver(1, id);
        if (id === 2) cluster.completeWrites(id);
        cluster.deliver(id, 1);
      }
      if (cluster.raft(1).transferee !== 0) transferTicks += 1;
    }
    assert.equal(cluster.raft(1).role, 'leader');
    assert.ok(
      transferTicks > 0 && transferTicks < 10 * ELECTION_TICKS,
      `transfers were in progress for ${transferTicks / ELECTION_TICKS} of 100 election timeouts`,
    );
    // An explicit request ignores the backoff, unlike the automatic attempts that the full disk caused.
    assert.equal(cluster.raft(1).transferLeadership(), true);
  });

  test('when the transferee becomes unreachable, the transfer is aborted and proposals resume', () => {
    const cluster = clusterWithLeader();
    cluster.raft(1).transferLeadership();
    assert.equal(cluster.raft(1).transferee, 2);
    cluster.raft(1).onUnreachable(2);
    assert.equal(cluster.raft(1).transferee, 0);
    assert.notEqual(cluster.replica(1).propose('accepted'), 0);
  });
});

describe('receiving timeoutNow', () => {
  const timeoutNow = (from: number, term: number) => ({ type: 'timeoutNow', from, to: 2, term }) as const;

  test("a follower ignores timeoutNow unless it comes from the current term's leader", () => {
    const cluster = clusterWithLeader();
    for (const m of [timeoutNow(3, 1), timeoutNow(1, 0), timeoutNow(3, 7)]) {
      cluster.replica(2).step(m);
      assert.equal(cluster.raft(2).role, 'follower', JSON.stringify(m));
    }
    // The last message has moved replica 2 to term 7.
    const { term } = cluster.raft(2);
    cluster.replica(2).step(timeoutNow(1, term));
    assert.equal(cluster.raft(2).role, 'follower', 'term 7 has no leader yet');
  });

  test('a follower with a stalled disk or with voting disabled ignores timeoutNow', () => {
    for (const preventCampaign of [
      (c: TestCluster) => c.raft(2).setHealth('stalled'),
      (c: TestCluster) => c.raft(2).setVotingEnabled(false),
    ]) {
      const cluster = clusterWithLeader();
      preventCampaign(cluster);
      cluster.replica(2).step(timeoutNow(1, 1));
      assert.equal(cluster.raft(2).role, 'follower');
    }
  });

  test('a follower with a live leader ignores a vote request unless it is part of a transfer', () => {
    const cluster = clusterWithLeader();
    const vote = { type: 'vote', from: 3, to: 2, term: 2, index: 9, logTerm: 1 } as const;
    cluster.replica(2).step({ ...vote, isTransfer: false });
    assert.equal(cluster.raft(2).term, 1);
    cluster.replica(2).step({ ...vote, isTransfer: true });
    assert.equal(cluster.raft(2).term, 2);
  });
});

test('a replica with worse disk health campaigns later, and one with a stalled disk does not campaign', () => {
  const timeoutsUntilCampaign = (health: Health) => {
    const cluster = new TestCluster({ voters: [1, 2, 3] });
    cluster.raft(1).setHealth(health);
    for (let ticks = 1; ticks < 10 * ELECTION_TICKS; ticks++) {
      cluster.raft(1).tick();
      if (cluster.raft(1).role !== 'follower') return ticks / ELECTION_TICKS;
    }
    return Number.POSITIVE_INFINITY;
  };
  assert.deepEqual((['healthy', 'degraded', 'full', 'stalled'] as const).map(timeoutsUntilCampaign), [
    1,
    2,
    3,
    Number.POSITIVE_INFINITY,
  ]);
});

test('the leader reports full disks only if they, together with unreachable voters, block a quorum', () => {
  const cluster = new TestCluster({ voters: [1, 2, 3] });
  cluster.elect(1);
  // `blockingFullDisks` tells the core's caller which voters have full disks, if that prevents commits.
  const fullDisksAfterHeartbeat = () => {
    cluster.tick(1);
    cluster.stabilize();
    return cluster.raft(1).blockingFullDisks;
  };
  assert.deepEqual(fullDisksAfterHeartbeat(), []);
  cluster.raft(2).setHealth('full');
  assert.deepEqual(fullDisksAfterHeartbeat(), []);
  cluster.raft(3).setHealth('full');
  assert.deepEqual(fullDisksAfterHeartbeat(), [2, 3]);
  cluster.raft(3).setHealth('healthy');
  assert.deepEqual(fullDisksAfterHeartbeat(), []);
  cluster.isolate(3);
  for (let i = 0; i < 2 * ELECTION_TICKS; i++) fullDisksAfterHeartbeat();
  assert.deepEqual(fullDisksAfterHeartbeat(), [2]);
});

test("a transfer that waits only for the leader's own write continues when that is durable, without a tick", () => {
  const cluster = new TestCluster({ voters: [1, 2, 3], slowDisks: true });
  cluster.elect(1);
  cluster.replica(1).propose('x');
  assert.equal(cluster.raft(1).transferLeadershipTo(2), true);
  cluster.turn(1);
  for (const id of [2, 3]) {
    cluster.deliver(1, id);
    cluster.completeWrites(id);
    cluster.deliver(id, 1);
  }
  const hasSentTimeoutNow = () => cluster.takeMessages(1, 2).some(({ type }) => type === 'timeoutNow');
  assert.deepEqual([cluster.raft(1).commit, hasSentTimeoutNow()], [2, false]);
  cluster.replica(1).completeWrites();
  cluster.replica(1).notifyDurable();
  assert.equal(cluster.raft(1).hasReady(), true);
  cluster.turn(1);
  assert.equal(hasSentTimeoutNow(), true);
});
