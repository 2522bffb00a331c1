// Compares the placement planner with a brute-force search on small clusters.
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { type Plan, planPlacement } from '../../ts/cluster/plan.js';
import type { PlanNode, PlanShard } from '../../ts/cluster/plan-input.js';
import { fc } from '../support/fast-check.js';
import {
  type Choice,
  carriedOut,
  changes,
  closePairs,
  copies,
  elected,
  type Kinds,
  type Layout,
  layouts,
  mostEven,
  reach,
  squares,
  subsets,
} from './layouts.js';

const options = { numRuns: 2_000 };

/** Checks a property on random layouts. A failure is shrunk to the smallest failing cluster. */
function always(kinds: Kinds, holds: (layout: Layout) => void): void {
  fc.assert(fc.property(layouts(kinds), holds), options);
}

const ANY: Kinds = { labels: true, troubles: true, pins: true };

const plan = ({ nodes, shards, replicas }: Layout): Plan => planPlacement(nodes, shards, replicas);
const planned = (layout: Layout): Layout => carriedOut(layout, plan(layout));
/** Returns the layout after elections and planning have converged. */
const settled = (layout: Layout): Layout => planned(elected(planned(elected(layout))));

const isOpen = (node: PlanNode): boolean => node.remainsInCluster && node.isHealthy;
const openIds = ({ nodes }: Layout): readonly number[] => nodes.filter(isOpen).map(({ id }) => id);
/**
 * Returns the nodes that may have a replica of the shard: available nodes, and unhealthy ones that already have a
 * replica and are not leaving.
 */
const able = ({ nodes }: Layout, shard: PlanShard): readonly PlanNode[] =>
  nodes.filter((node) => isOpen(node) || (node.remainsInCluster && shard.nodes.includes(node.id)));

const counts = (layout: Layout, has: (shard: PlanShard, id: number) => boolean): number[] =>
  openIds(layout).map((id) => layout.shards.filter((shard) => has(shard, id)).length);
const replicaCounts = (layout: Layout): number[] => counts(layout, ({ nodes }, id) => nodes.includes(id));
const leaderCounts = (layout: Layout): number[] => counts(layout, ({ leader }, id) => leader === id);
const difference = (values: readonly number[]): number => Math.max(...values) - Math.min(...values);

/**
 * Returns, for each shard, the node sets with the lowest colocation penalty. Replicas that the plan left on unhealthy
 * nodes are treated as fixed.
 */
function placementChoices(before: Layout, after: Layout): Choice[][] {
  return changes(before, after).map(({ was, is }) => {
    const candidates = able(before, was);
    const unfit = candidates.filter(({ id, isHealthy }) => !isHealthy && is.nodes.includes(id));
    const sets = subsets(candidates.filter(isOpen), is.nodes.length - unfit.length).map((fit) => [...unfit, ...fit]);
    const least = Math.min(...sets.map(closePairs));
    const ids = sets.filter((set) => closePairs(set) === least).map((set) => set.map(({ id }) => id));
    return ids.map((set) => ({ ids: set, cost: set.filter((id) => !was.nodes.includes(id)).length }));
  });
}

/**
 * Returns, for each shard with a leader, the nodes that may be its next leader. An unhealthy leader that keeps its
 * replica is not changed.
 */
function leaderChoices(before: Layout, after: Layout): Choice[][] {
  const led = changes(before, after).filter(({ was }) => was.leader !== 0);
  return led.map(({ was, is }) => {
    const kept = was.nodes.filter((id) => is.nodes.includes(id));
    const fit = kept.filter((id) => openIds(before).includes(id));
    const next = kept.includes(was.leader) && !fit.includes(was.leader) ? [was.leader] : fit;
    return next.length === 0
      ? [{ ids: [], cost: 1 }]
      : next.map((id) => ({ ids: [id], cost: Number(id !== was.leader) }));
  });
}

describe('replica placement', () => {
  test('each shard gets distinct eligible nodes, up to the replication factor', () => {
    always({ labels: true, troubles: true }, (before) => {
      for (const { was, is } of changes(before, planned(before))) {
        const candidates = able(before, was).map(({ id }) => id);
        if (candidates.length === 0) {
          assert.deepEqual(is.nodes, was.nodes, 'a shard without eligible nodes does not move');
          continue;
        }
        assert.equal(is.nodes.length, Math.min(before.replicas, candidates.length));
        assert.equal(new Set(is.nodes).size, is.nodes.length);
        assert.ok(is.nodes.every((id) => candidates.includes(id)));
      }
    });
  });

  test("a shard's replicas are spread evenly over as many machines and zones as possible", () => {
    always({ labels: true, troubles: true, nodesMax: 7 }, (before) => {
      for (const { was, is } of changes(before, planned(before))) {
        const got = able(before, was).filter(({ id }) => is.nodes.includes(id));
        const sets = subsets(able(before, was), got.length);
        assert.equal(reach(got).machines, Math.max(...sets.map((set) => reach(set).machines)));
        assert.equal(reach(got).zones, Math.max(...sets.map((set) => reach(set).zones)));
        assert.equal(closePairs(got), Math.min(...sets.map(closePairs)));
      }
    });
  });

  test('replica counts are as balanced as the machine and zone constraints allow', () => {
    always({ labels: true, troubles: true }, (before) => {
      if (openIds(before).length === 0) return;
      const after = planned(before);
      assert.equal(squares(replicaCounts(after)), mostEven(openIds(before), placementChoices(before, after)).squares);
    });
  });

  test('without labels, replica counts differ by at most one, reached with the fewest possible copies', () => {
    always({}, (before) => {
      const after = planned(before);
      assert.ok(difference(replicaCounts(after)) <= 1);
      const { moves } = mostEven(openIds(before), placementChoices(before, after));
      assert.equal(copies(before, after).length, moves);
    });
  });

  test('a pinned shard is placed on its pinned nodes, and ineligible ones are replaced', () => {
    always(ANY, (before) => {
      for (const { was, is } of changes(before, planned(before))) {
        if (was.pinned === null) continue;
        const possible = was.pinned.filter((id) => able(before, was).some((node) => node.id === id));
        assert.ok(possible.every((id) => is.nodes.includes(id)));
        const isKept = possible.length > 0 && possible.length === was.pinned.length;
        const most = able(before, was).length;
        const size = isKept ? possible.length : Math.min(most, Math.max(before.replicas, possible.length));
        assert.equal(is.nodes.length, most === 0 ? was.nodes.length : size);
      }
    });
  });
});

describe('leader placement', () => {
  test('leadership moves only from an existing leader to a healthy node that has and keeps a replica', () => {
    always(ANY, (before) => {
      const { placements, leaders } = plan(before);
      for (const shard of before.shards) {
        const next = leaders.get(shard.group);
        if (next === undefined) continue;
        assert.ok(shard.leader !== 0 && next !== shard.leader);
        assert.ok(openIds(before).includes(next) && shard.nodes.includes(next));
        assert.ok(placements.get(shard.group)?.includes(next) ?? true);
      }
    });
  });

  test('leader counts are as balanced as the replica placement allows', () => {
    always(ANY, (before) => {
      if (openIds(before).length === 0) return;
      const after = planned(before);
      const { squares: least } = mostEven(openIds(before), leaderChoices(before, after));
      assert.equal(squares(leaderCounts(after)), least);
    });
  });

  test('if the leader and a follower share a zone, the follower is moved', () => {
    const zones = ['a', 'a', 'b', 'c'];
    const nodes = zones.map((zone, i) => ({ id: i + 1, machine: '', zone, remainsInCluster: true, isHealthy: true }));
    for (const leader of [1, 2]) {
      const { placements, leaders } = planPlacement(nodes, [{ group: 7, nodes: [1, 2, 3], leader, pinned: null }], 3);
      assert.deepEqual([...placements, ...leaders], [[7, [leader, 3, 4]]]);
    }
  });
});

describe('minimal movement', () => {
  test('after a plan is applied, the next plan moves no replica, and the one after that is empty', () => {
    always(ANY, (before) => {
      const once = planned(before);
      assert.deepEqual([...plan(once).placements], []);
      const twice = planned(once);
      assert.deepEqual(plan(twice), { placements: new Map(), leaders: new Map() });
    });
  });

  test('when a node joins, it receives its share of replicas and no other replica moves', () => {
    always({ nodesMax: 8, shardsMax: 12 }, (layout) => {
      const before = settled(layout);
      if (before.nodes.length < before.replicas) return; // With too few nodes, the new node would receive every shard.
      const id = before.nodes.length + 1;
      const joined = { ...before, nodes: [...before.nodes, { id, machine: '', zone: '', remainsInCluster: true, isHealthy: true }] };
      const after = planned(joined);
      assert.ok(copies(joined, after).every((to) => to === id));
      assert.ok(difference(replicaCounts(after)) <= 1);
      const { leaders } = plan(joined);
      for (const { was, is } of changes(joined, after)) {
        if (!leaders.has(was.group) || !is.nodes.includes(was.leader)) continue;
        const kept = after.shards.map((shard) => (shard === is ? { ...is, leader: was.leader } : shard));
        const lessEven = squares(leaderCounts({ ...after, shards: kept })) > squares(leaderCounts(after));
        assert.ok(lessEven, 'a leader that keeps its replica changes only if that improves the leader balance');
      }
    });
  });

  test('when a node leaves, the plan uses the fewest possible copies', () => {
    always({ nodesMax: 6, shardsMax: 6 }, (layout) => {
      const before = settled(layout);
      const left = { ...before, nodes: before.nodes.map((node) => ({ ...node, remainsInCluster: node.id !== 1 })) };
      if (openIds(left).length === 0) return;
      const after = planned(left);
      assert.equal(copies(left, after).length, mostEven(openIds(left), placementChoices(left, after)).moves);
    });
  });

  test('with nine nodes in three zones, a leave or join rebalances only its zone, and a zone outage moves nothing', () => {
    const node = (id: number): PlanNode => ({ id, machine: '', zone: `z${id % 3}`, remainsInCluster: true, isHealthy: true });
    const nodes = Array.from({ length: 9 }, (_, i) => node(i + 1));
    const shards = Array.from({ length: 360 }, (_, i) => ({ group: i + 1, nodes: [], leader: 0, pinned: null }));
    const start = settled({ nodes, shards, replicas: 3 });
    assert.deepEqual([replicaCounts(start), leaderCounts(start)], [Array(9).fill(120), Array(9).fill(40)]);

    const left = { ...start, nodes: nodes.map((each) => ({ ...each, remainsInCluster: each.id !== 9 })) };
    const without = settled(left);
    assert.deepEqual(replicaCounts(without), [120, 120, 180, 120, 120, 180, 120, 120], 'the two remaining nodes of the zone take over the replicas');
    assert.equal(copies(left, without).length, 120);

    const joined = { ...start, nodes: [...nodes, node(10)] };
    const withIt = settled(joined);
    assert.deepEqual(replicaCounts(withIt), [90, 120, 120, 90, 120, 120, 90, 120, 120, 90], 'the new node takes replicas only from its zone');
    assert.deepEqual(copies(joined, withIt), Array(90).fill(10));
    assert.equal(difference(leaderCounts(withIt)), 0);

    const away = { ...start, nodes: nodes.map((each) => ({ ...each, isHealthy: each.zone !== 'z0' })) };
    assert.deepEqual([...plan(away).placements], [], 'replicas stay on unhealthy nodes, which may recover');
  });
});

describe('planPlacement', () => {
  test('returns the same plan for any order of nodes and shards', () => {
    const shuffled = <T>(items: readonly T[]): fc.Arbitrary<T[]> =>
      fc.shuffledSubarray([...items], { minLength: items.length });
    const twice = layouts({ ...ANY, labels: true }).chain((layout) =>
      fc.record({
        layout: fc.constant(layout),
        nodes: shuffled(layout.nodes),
        shards: shuffled(layout.shards).chain((shards) =>
          fc.tuple(
            ...shards.map((shard) =>
              fc
                .record({
                  nodes: shuffled(shard.nodes),
                  pinned: shard.pinned === null ? fc.constant(null) : shuffled(shard.pinned),
                })
                .map((named) => ({ ...shard, ...named })),
            ),
          ),
        ),
      }),
    );
    fc.assert(
      fc.property(twice, ({ layout, nodes, shards }) => {
        const [a, b] = [plan(layout), planPlacement(nodes, shards, layout.replicas)];
        assert.deepEqual([[...a.placements], [...a.leaders]], [[...b.placements], [...b.leaders]]);
      }),
      options,
    );
  });

  test('orders moves by urgency: missing replicas first, then colocated replicas, then imbalance', () => {
    always({ labels: true, troubles: true }, (before) => {
      const after = planned(before);
      const shards = new Map(changes(before, after).map((change) => [change.is.group, change]));
      const turns = [...plan(before).placements.keys()].map((group) => {
        const { was, is } = shards.get(group) ?? assert.fail();
        const kept = before.nodes.filter(({ id, remainsInCluster }) => remainsInCluster && was.nodes.includes(id));
        if (kept.length < Math.max(was.nodes.length, is.nodes.length)) return kept.length;
        return closePairs(kept) > closePairs(before.nodes.filter(({ id }) => is.nodes.includes(id))) ? 10 : 20;
      });
      assert.deepEqual(
        turns,
        [...turns].sort((a, b) => a - b),
      );
    });
  });

  test('does not throw or place a shard twice on one node, even for invalid input', () => {
    const number = fc.oneof(
      fc.integer({ min: -1, max: 5 }),
      fc.constantFrom(0.5, Number.NaN, Number.POSITIVE_INFINITY),
    );
    const ids = fc.array(number, { maxLength: 6 });
    const label = fc.constantFrom('', 'a', 'b');
    const node = fc.record({ id: number, machine: label, zone: label, remainsInCluster: fc.boolean(), isHealthy: fc.boolean() });
    const shard = fc.record({ group: number, nodes: ids, leader: number, pinned: fc.option(ids) });
    fc.assert(
      fc.property(fc.array(node), fc.array(shard), number, (nodes, shards, replicas) => {
        for (const placed of planPlacement(nodes, shards, replicas).placements.values()) {
          assert.equal(new Set(placed).size, placed.length);
        }
      }),
      options,
    );
  });
});
