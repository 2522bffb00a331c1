// Thrifty replication: a leader sends immediately to the followers that formed the last quorum, and to the deferred
// followers when flushDeferred is called.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Cluster } from './harness.js';

/** Returns a cluster with thrifty replication in which replica 1 is the leader and replica 2 replied first. */
function thrifty(voters = [1, 2, 3]): Cluster {
  const cluster = new Cluster({ voters, isThrifty: () => true });
  cluster.elect(1);
  release(cluster);
  cluster.settle();
  return cluster;
}

function release(cluster: Cluster): void {
  cluster.node(1).flushDeferred();
  cluster.turn(1);
}

function propose(cluster: Cluster, bytes?: number): number {
  const index = cluster.member(1).propose('x', bytes);
  cluster.turn(1);
  return index;
}

function answer(cluster: Cluster, follower: number): void {
  cluster.deliver(1, follower);
  cluster.deliver(follower, 1);
}

/** Returns the followers that have undelivered messages from the leader. */
const told = (cluster: Cluster): number[] =>
  [2, 3, 4, 5].filter((id) => (cluster.links.get(`1->${id}`)?.length ?? 0) > 0);

test('entries go to a quorum immediately, and to the deferred followers in one append on flush', () => {
  const cluster = thrifty([1, 2, 3, 4, 5]);
  let last = 0;
  for (let i = 0; i < 3; i++) {
    last = propose(cluster);
    assert.deepEqual(told(cluster), [2, 3]);
    cluster.settle();
    assert.equal(cluster.node(1).commit, last);
  }
  assert.ok(cluster.node(1).hasDeferred);
  release(cluster);
  assert.deepEqual(
    cluster.take(1, 4).map((m) => m.type === 'append' && [m.index, m.last, m.commit]),
    [[last - 3, last, last]],
  );
  assert.ok(!cluster.node(1).hasDeferred);
});

test('a deferred follower that acknowledges first after a flush replaces the slower follower', () => {
  const cluster = thrifty();
  const index = propose(cluster);
  release(cluster);
  answer(cluster, 3);
  assert.equal(cluster.node(1).commit, index);
  cluster.settle();
  propose(cluster);
  assert.deepEqual(told(cluster), [3]);
});

test('a ReadIndex round goes only to a quorum, which is chosen independently of the quorum for entries', () => {
  const cluster = thrifty();
  cluster.node(1).readIndex(1);
  cluster.turn(1);
  assert.deepEqual(told(cluster), [2]);
  release(cluster);
  answer(cluster, 3);
  cluster.settle();
  cluster.node(1).readIndex(2);
  cluster.turn(1);
  assert.deepEqual(told(cluster), [3]);
  cluster.settle();
  propose(cluster);
  assert.deepEqual(told(cluster), [2]);
});

test('a heartbeat, a disconnect, a leadership transfer or a large entry flushes deferred entries', () => {
  const causes: Record<string, (cluster: Cluster) => unknown> = {
    heartbeat: (cluster) => cluster.tick(1, 2),
    broken: (cluster) => cluster.node(1).onUnreachable(2),
    handOver: (cluster) => cluster.node(1).transferLeadershipTo(3),
    much: (cluster) => cluster.member(1).propose('large', 64 * 1024),
  };
  for (const [name, cause] of Object.entries(causes)) {
    const cluster = thrifty();
    const index = propose(cluster);
    cause(cluster);
    cluster.turn(1);
    assert.ok(
      cluster.take(1, 3).some((m) => m.type === 'append' && m.last >= index),
      name,
    );
  }
});
