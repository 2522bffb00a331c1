// Thrifty replication: a leader sends new entries immediately only to the followers that formed the last quorum. The
// others, the *deferred followers*, receive the entries later, when `flushDeferred` is called.
//
// `cluster.turn(id)` processes a replica's pending output, which queues its messages on the links.
// `cluster.stabilize()` delivers messages until none are left.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { TestCluster } from './harness.js';

/**
 * Returns a cluster with thrifty replication, led by replica 1. `stabilize` delivers messages in the order of replica
 * ids, so the followers with the lowest ids acknowledge first and form the quorum.
 */
function thriftyCluster(voters = [1, 2, 3]): TestCluster {
  const cluster = new TestCluster({ voters, isThrifty: () => true });
  cluster.elect(1);
  flushDeferred(cluster);
  cluster.stabilize();
  return cluster;
}

function flushDeferred(cluster: TestCluster): void {
  cluster.raft(1).flushDeferred();
  cluster.turn(1);
}

/** Proposes an entry on the leader, and returns its index. The appends are queued but not delivered. */
function propose(cluster: TestCluster, bytes?: number): number {
  const index = cluster.replica(1).propose('x', bytes);
  cluster.turn(1);
  return index;
}

function roundTrip(cluster: TestCluster, follower: number): void {
  cluster.deliver(1, follower);
  cluster.deliver(follower, 1);
}

/** Returns the followers that have undelivered messages from the leader. */
const recipients = (cluster: TestCluster): number[] =>
  [2, 3, 4, 5].filter((id) => (cluster.links.get(`1->${id}`)?.length ?? 0) > 0);

test('entries go to a quorum immediately, and to the deferred followers in one append on flush', () => {
  const cluster = thriftyCluster([1, 2, 3, 4, 5]);
  let lastIndex = 0;
  for (let i = 0; i < 3; i++) {
    lastIndex = propose(cluster);
    assert.deepEqual(recipients(cluster), [2, 3]);
    cluster.stabilize();
    assert.equal(cluster.raft(1).commit, lastIndex);
  }
  assert.ok(cluster.raft(1).hasDeferred);
  flushDeferred(cluster);
  assert.deepEqual(
    // One append from 1 to 4 covers all three entries. `index` is the index before its first entry.
    cluster.takeMessages(1, 4).map((m) => m.type === 'append' && [m.index, m.last, m.commit]),
    [[lastIndex - 3, lastIndex, lastIndex]],
  );
  assert.ok(!cluster.raft(1).hasDeferred);
});

test('a deferred follower that acknowledges first after a flush replaces the slower follower', () => {
  const cluster = thriftyCluster();
  const index = propose(cluster);
  flushDeferred(cluster);
  roundTrip(cluster, 3);
  assert.equal(cluster.raft(1).commit, index);
  cluster.stabilize();
  propose(cluster);
  assert.deepEqual(recipients(cluster), [3]);
});

test('a ReadIndex round goes only to a quorum, which is chosen independently of the quorum for entries', () => {
  const cluster = thriftyCluster();
  cluster.raft(1).readIndex(/* request id */ 1);
  cluster.turn(1);
  assert.deepEqual(recipients(cluster), [2]);
  flushDeferred(cluster);
  roundTrip(cluster, 3);
  cluster.stabilize();
  cluster.raft(1).readIndex(/* request id */ 2);
  cluster.turn(1);
  assert.deepEqual(recipients(cluster), [3]);
  cluster.stabilize();
  propose(cluster);
  assert.deepEqual(recipients(cluster), [2]);
});

test('a heartbeat, a disconnect, a leadership transfer or a large entry flushes deferred entries', () => {
  const causes: Record<string, (cluster: TestCluster) => unknown> = {
    heartbeat: (cluster) => cluster.tick(1, /* count */ 2),
    disconnect: (cluster) => cluster.raft(1).onUnreachable(2),
    transfer: (cluster) => cluster.raft(1).transferLeadershipTo(3),
    largeEntry: (cluster) => cluster.replica(1).propose('large', 64 * 1024),
  };
  for (const [name, cause] of Object.entries(causes)) {
    const cluster = thriftyCluster();
    const index = propose(cluster);
    cause(cluster);
    cluster.turn(1);
    assert.ok(
      cluster.takeMessages(1, 3).some((m) => m.type === 'append' && m.last >= index),
      name,
    );
  }
});
