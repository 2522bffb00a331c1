// Runs the load balancer and the planner against a model of three nodes, whose utilization follows their leaders.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { LeaderLoadBalancer } from '../../../ts/placement/leader-load.js';
import { PlacementOverrides } from '../../../ts/placement/overrides.js';
import { planPlacement } from '../../../ts/placement/plan.js';
import { fc } from '../../support/fast-check.js';
import { MemorySystemKeys } from './memory-system-keys.js';

const INTERVAL_MS = 2_000;
const NODES = [1, 2, 3].map((id) => ({ id, machine: '', zone: '', remainsInCluster: true, isHealthy: true }));

/** Returns a node's utilization in percent, given the total rate of its leaders. */
type UtilizationModel = (rate: number, node: number) => number;
const linear = (rate: number): number => Math.min(100, rate);

function createCluster(shardCount: number) {
  const systemKeys = new MemorySystemKeys();
  const shards = Array.from({ length: shardCount }, (_, group) => ({
    group,
    nodes: [1, 2, 3],
    leader: 1,
    pinned: null,
  }));
  let now = 0;
  /** Runs a new controller with these rates per shard. Returns the group of each leadership transfer. */
  const run = async (
    seconds: number,
    rates: readonly number[],
    model: UtilizationModel = linear,
  ): Promise<number[]> => {
    const overrides = new PlacementOverrides(systemKeys);
    await overrides.load();
    const balancer = new LeaderLoadBalancer(overrides, INTERVAL_MS);
    const transfers: number[] = [];
    for (const end = now + 1_000 * seconds; now < end; now += INTERVAL_MS) {
      for (const { id } of NODES) {
        const leaders = shards
          .filter(({ leader }) => leader === id)
          .map(({ group }) => ({ group, opsPerSecond: rates[group] ?? 0 }));
        const utilizationPercent = model(
          leaders.reduce((sum, { opsPerSecond }) => sum + opsPerSecond, 0),
          id,
        );
        balancer.onReport(id, { type: 'load', group: 1, utilizationPercent, leaders }, now);
        await balancer.update(() => NODES, shards, now);
      }
      const input = shards.map((shard) => ({ ...shard, leaderByLoad: overrides.leadersByLoad.get(shard.group)?.node }));
      const { leaders } = planPlacement(NODES, input, 3);
      for (const shard of shards) shard.leader = leaders.get(shard.group) ?? shard.leader;
      transfers.push(...leaders.keys());
    }
    return transfers;
  };
  return { run, shards };
}

test('only busy leaders move, and they return only after five minutes at a much lower rate', async () => {
  const { run } = createCluster(6);
  assert.deepEqual(await run(20, [0, 0, 0, 32, 31, 33]), [3, 5]);
  assert.deepEqual(await run(900, [0, 0, 0, 20, 20, 20]), []);
  assert.deepEqual(await run(290, []), []);
  assert.deepEqual(await run(320, []), [3, 5]);
});

test('no leader moves for a short burst, for a single hot shard, or to nodes without headroom', async () => {
  const { run } = createCluster(6);
  assert.deepEqual(await run(8, [40, 40, 40]), []);
  assert.deepEqual(await run(60, [200]), []);
  assert.deepEqual(await run(60, [200, 2, 2]), []);
  assert.deepEqual(await run(60, [40, 40, 40], (rate) => Math.max(70, linear(rate))), []);
});

test('the destinations share the moved leaders, although one of them reports first', async () => {
  const { run, shards } = createCluster(6);
  await run(20, Array(6).fill(16));
  assert.deepEqual(shards.map(({ leader }) => leader).sort(), [1, 1, 2, 2, 3, 3]);
});

test('a node with only brief headroom receives no leader, and does not delay the relief', async () => {
  const { run, shards } = createCluster(6);
  let reports = 0;
  await run(10, Array(6).fill(16), (rate, node) => (node === 2 && reports++ < 3 ? 80 : linear(rate)));
  assert.deepEqual(shards.map(({ leader }) => leader).sort(), [1, 1, 1, 3, 3, 3]);
});

test('all parts of a moved shard stay after splits, until their load falls', async () => {
  const { run, shards } = createCluster(2);
  assert.deepEqual(await run(20, [48, 47]), [0]);
  // Shard 0, which node 2 now leads, splits into 0, 2 and 3. `shards` is in key order.
  shards.splice(1, 0, ...[2, 3].map((group) => ({ group, nodes: [1, 2, 3], leader: 2, pinned: null })));
  assert.deepEqual(await run(400, [16, 47, 16, 16]), []);
  await run(400, []);
  assert.equal(new Set(shards.map(({ leader }) => leader)).size, 1);
});

test('a controller that has not heard of a split extends no assignment to other shards', async () => {
  const { run, shards } = createCluster(4);
  assert.deepEqual(await run(20, [48, 0, 0, 47]), [0]);
  shards.splice(1, 1); // The next controller does not know shard 1, which follows the moved shard 0.
  assert.deepEqual(await run(20, [48, 0, 0, 47]), []);
});

test('under any steady load, each leader moves at most once, even if the controller changes', async () => {
  const anyRates = fc.array(fc.nat(100), { minLength: 2, maxLength: 8 });
  const anyPercents = fc.array(fc.constantFrom(10, 50, 100), { minLength: 3 });
  const property = fc.asyncProperty(anyRates, anyPercents, async (rates, percents) => {
    const erratic: UtilizationModel = (rate) => (rate === 0 ? 0 : (percents[rate % percents.length] ?? 0));
    for (const model of [linear, erratic]) {
      const { run } = createCluster(rates.length);
      const transfers = [...(await run(30, rates, model)), ...(await run(360, rates, model))];
      assert.deepEqual(transfers, [...new Set(transfers)]);
    }
  });
  await fc.assert(property, { numRuns: 50 });
});
