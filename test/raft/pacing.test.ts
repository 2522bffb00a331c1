import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { Cluster, type ClusterOptions, ENTRY_BYTES } from './harness.js';

const PER_TICK = 5 * ENTRY_BYTES;
const KEEPS_UP = 4 * ENTRY_BYTES;

/**
 * Returns a cluster led by replica 1. Replica 3 has missed `count` entries and has just reconnected, with no appends in
 * flight.
 */
function withLaggard(count: number, options: Partial<ClusterOptions> = {}): Cluster {
  const cluster = new Cluster({
    voters: [1, 2, 3],
    electionTicks: 1_000,
    appendBytesMax: ENTRY_BYTES,
    catchUpBytesPerTick: PER_TICK,
    ...options,
  });
  cluster.elect(1);
  cluster.settle();
  cluster.isolate(3);
  for (let i = 0; i < count; i++) {
    cluster.member(1).propose(`${i}`);
    cluster.tick(1);
    cluster.settle();
  }
  cluster.heal();
  cluster.node(1).onUnreachable(3);
  return cluster;
}

describe('catch-up rate limit', () => {
  test('a lagging follower receives a limited number of bytes per tick until it is nearly caught up', () => {
    const cluster = withLaggard(100);
    const lags: number[] = [];
    for (let ticks = 0; ticks < 40; ticks++) {
      cluster.tick(1);
      cluster.settle();
      lags.push((cluster.node(1).lastIndex - cluster.node(3).lastIndex) * ENTRY_BYTES);
    }
    const steps = lags.slice(1).map((bytes, i) => (lags[i] as number) - bytes);
    const far = steps.filter((_, i) => (lags[i + 1] as number) > KEEPS_UP);
    assert.ok(far.length >= 10, `${lags}`);
    for (const gained of far) assert.ok(gained > 0 && gained <= PER_TICK + ENTRY_BYTES, `${lags}`);
    assert.equal(lags.at(-1), 0);
  });

  test('a lagging follower catches up even if the log grows faster than the rate limit', () => {
    const cluster = withLaggard(100);
    for (let ticks = 0; ticks < 60; ticks++) {
      cluster.tick(1);
      for (let i = 0; i < 8; i++) {
        cluster.member(1).propose('more');
        cluster.settle();
      }
    }
    assert.ok((cluster.node(1).lastIndex - cluster.node(3).lastIndex) * ENTRY_BYTES <= KEEPS_UP);
  });

  test('a lagging follower is not rate limited when the quorum depends on it', () => {
    const cluster = withLaggard(100, { electionTicks: 4 });
    cluster.isolate(2);
    for (let ticks = 0; ticks < 12; ticks++) {
      cluster.tick(1);
      cluster.settle();
    }
    cluster.member(1).propose('needs replica 3');
    cluster.settle();
    assert.equal(cluster.node(3).lastIndex, cluster.node(1).lastIndex);
    assert.equal(cluster.node(1).commit, cluster.node(1).lastIndex);
  });
});
