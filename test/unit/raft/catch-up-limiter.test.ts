// A leader limits the bytes per tick that it sends to a lagging follower, so that catching up does not slow down new
// writes. A follower counts as caught up once it lags by at most `CAUGHT_UP_LAG_BYTES`.
//
// `cluster.tick(id)` ticks one replica, and `cluster.stabilize()` delivers messages until none are left.
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { type ClusterOptions, ENTRY_BYTES, TestCluster } from './harness.js';

const BYTES_PER_TICK = 5 * ENTRY_BYTES;
const CAUGHT_UP_LAG_BYTES = 4 * ENTRY_BYTES;

/**
 * Returns a cluster led by replica 1. Replica 3 has missed `count` entries and has just reconnected, with no appends in
 * flight.
 */
function clusterWithLaggingFollower(count: number, options: Partial<ClusterOptions> = {}): TestCluster {
  const cluster = new TestCluster({
    voters: [1, 2, 3],
    electionTicks: 1_000,
    appendBytesMax: ENTRY_BYTES,
    catchUpBytesPerTick: BYTES_PER_TICK,
    ...options,
  });
  cluster.elect(1);
  cluster.stabilize();
  cluster.isolate(3);
  for (let i = 0; i < count; i++) {
    cluster.replica(1).propose(`${i}`);
    cluster.tick(1);
    cluster.stabilize();
  }
  cluster.heal();
  cluster.raft(1).onUnreachable(3);
  return cluster;
}

describe('catch-up rate limit', () => {
  test('a lagging follower receives a limited number of bytes per tick until it is nearly caught up', () => {
    const cluster = clusterWithLaggingFollower(100);
    // The follower's lag after each tick.
    const lagBytesAfterTick: number[] = [];
    for (let ticks = 0; ticks < 40; ticks++) {
      cluster.tick(1);
      cluster.stabilize();
      lagBytesAfterTick.push((cluster.raft(1).lastIndex - cluster.raft(3).lastIndex) * ENTRY_BYTES);
    }
    const bytesGainedPerTick = lagBytesAfterTick.slice(1).map((bytes, i) => (lagBytesAfterTick[i] as number) - bytes);
    const bytesGainedWhileLagging = bytesGainedPerTick.filter(
      (_, i) => (lagBytesAfterTick[i + 1] as number) > CAUGHT_UP_LAG_BYTES,
    );
    assert.ok(bytesGainedWhileLagging.length >= 10, `${lagBytesAfterTick}`);
    // A tick may exceed the limit by one append, which here is one entry.
    for (const gained of bytesGainedWhileLagging)
      assert.ok(gained > 0 && gained <= BYTES_PER_TICK + ENTRY_BYTES, `${lagBytesAfterTick}`);
    assert.equal(lagBytesAfterTick.at(-1), 0);
  });

  test('a lagging follower catches up even if the log grows faster than the rate limit', () => {
    const cluster = clusterWithLaggingFollower(100);
    for (let ticks = 0; ticks < 60; ticks++) {
      cluster.tick(1);
      // Eight new entries per tick, against a limit of five.
      for (let i = 0; i < 8; i++) {
        cluster.replica(1).propose('more');
        cluster.stabilize();
      }
    }
    assert.ok((cluster.raft(1).lastIndex - cluster.raft(3).lastIndex) * ENTRY_BYTES <= CAUGHT_UP_LAG_BYTES);
  });

  for (const [entriesPerTick, responseTicks, appendEntries] of [
    [8, 1, 1],
    [2, 3, 32],
    [4, 3, 32],
  ] as const)
    test(`a lagging follower that responds slowly catches up: ${entriesPerTick} entries per tick, ${responseTicks} ticks per response`, () => {
      const cluster = clusterWithLaggingFollower(100 + 10 * appendEntries, {
        appendBytesMax: appendEntries * ENTRY_BYTES,
        catchUpBytesPerTick: 13 * ENTRY_BYTES,
        inflightMessagesMax: 256,
        inflightBytesMax: 512 * ENTRY_BYTES,
      });
      const exchange = (id: number): void => {
        cluster.deliver(1, id);
        cluster.completeWrites(id);
        cluster.deliver(id, 1);
      };
      for (let ticks = 1; ticks <= 300; ticks++) {
        cluster.tick(1);
        for (let i = 0; i < entriesPerTick; i++) {
          cluster.replica(1).propose('more');
          cluster.turn(1);
          cluster.completeWrites(1);
          exchange(2);
        }
        if (ticks % responseTicks === 0) exchange(3);
      }
      assert.ok(cluster.raft(1).lastIndex - cluster.raft(3).lastIndex < 30, `${cluster.raft(3).lastIndex}`);
    });

  test('a lagging follower is not rate limited when the quorum depends on it', () => {
    // With a short election timeout, the leader soon notices that replica 2 is silent.
    const cluster = clusterWithLaggingFollower(100, { electionTicks: 4 });
    cluster.isolate(2);
    for (let ticks = 0; ticks < 12; ticks++) {
      cluster.tick(1);
      cluster.stabilize();
    }
    cluster.replica(1).propose('needs replica 3');
    cluster.stabilize();
    assert.equal(cluster.raft(3).lastIndex, cluster.raft(1).lastIndex);
    assert.equal(cluster.raft(1).commit, cluster.raft(1).lastIndex);
  });
});
