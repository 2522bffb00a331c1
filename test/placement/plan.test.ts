// The planner, held against every plan that there is, for clusters that are small enough to try them all.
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

/** A failure reports the smallest cluster that fails. */
function always(kinds: Kinds, holds: (layout: Layout) => void): void {
  fc.assert(fc.property(layouts(kinds), holds), options);
}

const ANY: Kinds = { labels: true, troubles: true, pins: true };

const plan = ({ nodes, shards, replicas }: Layout): Plan => planPlacement(nodes, shards, replicas);
const planned = (layout: Layout): Layout => carriedOut(layout, plan(layout));
/** As it is when nothing has happened for a long time. */
const settled = (layout: Layout): Layout => planned(elected(planned(elected(layout))));

const isOpen = (node: PlanNode): boolean => node.stays && node.isFit;
const openIds = ({ nodes }: Layout): readonly number[] => nodes.filter(isOpen).map(({ id }) => id);
/** Who may have a shard: all that are fit, and those that have it and stay. */
const able = ({ nodes }: Layout, shard: PlanShard): readonly PlanNode[] =>
  nodes.filter((node) => isOpen(node) || (node.stays && shard.nodes.includes(node.id)));

const counts = (layout: Layout, has: (shard: PlanShard, id: number) => boolean): number[] =>
  openIds(layout).map((id) => layout.shards.filter((shard) => has(shard, id)).length);
const replicaCounts = (layout: Layout): number[] => counts(layout, ({ nodes }, id) => nodes.includes(id));
const leaderCounts = (layout: Layout): number[] => counts(layout, ({ leader }, id) => leader === id);
const difference = (values: readonly number[]): number => Math.max(...values) - Math.min(...values);

/** Of each shard, all sets of nodes that are as far apart as can be. What unfit nodes have kept is theirs. */
function placementChoices(before: Layout, after: Layout): Choice[][] {
  return changes(before, after).map(({ was, is }) => {
    const candidates = able(before, was);
    const unfit = candidates.filter(({ id, isFit }) => !isFit && is.nodes.includes(id));
    const sets = subsets(candidates.filter(isOpen), is.nodes.length - unfit.length).map((fit) => [...unfit, ...fit]);
    const least = Math.min(...sets.map(closePairs));
    const ids = sets.filter((set) => closePairs(set) === least).map((set) => set.map(({ id }) => id));
    return ids.map((set) => ({ ids: set, cost: set.filter((id) => !was.nodes.includes(id)).length }));
  });
}

/** Of each shard, all that may lead it next. An unfit leader stays. */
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

describe('where shards live', () => {
  test('as many nodes as asked for, or as there are; none twice, none that leaves, and nothing new for the unfit', () => {
    always({ labels: true, troubles: true }, (before) => {
      for (const { was, is } of changes(before, planned(before))) {
        const candidates = able(before, was).map(({ id }) => id);
        if (candidates.length === 0) {
          assert.deepEqual(is.nodes, was.nodes, 'it stays rather than be nowhere');
          continue;
        }
        assert.equal(is.nodes.length, Math.min(before.replicas, candidates.length));
        assert.equal(new Set(is.nodes).size, is.nodes.length);
        assert.ok(is.nodes.every((id) => candidates.includes(id)));
      }
    });
  });

  test('on as many machines and zones as can be, and evenly on these', () => {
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

  test('counts are as even as machines and zones allow', () => {
    always({ labels: true, troubles: true }, (before) => {
      if (openIds(before).length === 0) return;
      const after = planned(before);
      assert.equal(squares(replicaCounts(after)), mostEven(openIds(before), placementChoices(before, after)).squares);
    });
  });

  test('without labels, counts differ by one at most, and no plan gets there with fewer copies', () => {
    always({}, (before) => {
      const after = planned(before);
      assert.ok(difference(replicaCounts(after)) <= 1);
      const { moves } = mostEven(openIds(before), placementChoices(before, after));
      assert.equal(copies(before, after).length, moves);
    });
  });

  test('a pinned shard is where it is pinned to; who cannot have it is replaced', () => {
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

describe('who leads', () => {
  test('a fit node that has the shard and keeps it; nobody is asked to hand over when nobody leads', () => {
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

  test('counts are as even as the places of replicas allow', () => {
    always(ANY, (before) => {
      if (openIds(before).length === 0) return;
      const after = planned(before);
      const { squares: least } = mostEven(openIds(before), leaderChoices(before, after));
      assert.equal(squares(leaderCounts(after)), least);
    });
  });

  test('of two replicas that are too close, the one that does not lead goes', () => {
    const zones = ['a', 'a', 'b', 'c'];
    const nodes = zones.map((zone, i) => ({ id: i + 1, machine: '', zone, stays: true, isFit: true }));
    for (const leader of [1, 2]) {
      const { placements, leaders } = planPlacement(nodes, [{ group: 7, nodes: [1, 2, 3], leader, pinned: null }], 3);
      assert.deepEqual([...placements, ...leaders], [[7, [leader, 3, 4]]]);
    }
  });
});

describe('as few moves as possible', () => {
  test('what a plan has done, the next one leaves alone; once leaders have followed the replicas, it is empty', () => {
    always(ANY, (before) => {
      const once = planned(before);
      assert.deepEqual([...plan(once).placements], []);
      const twice = planned(once);
      assert.deepEqual(plan(twice), { placements: new Map(), leaders: new Map() });
    });
  });

  test('a node that joins takes its share, and nothing else moves', () => {
    always({ nodesMax: 8, shardsMax: 12 }, (layout) => {
      const before = settled(layout);
      if (before.nodes.length < before.replicas) return; // shards lack replicas: each takes one
      const id = before.nodes.length + 1;
      const joined = { ...before, nodes: [...before.nodes, { id, machine: '', zone: '', stays: true, isFit: true }] };
      const after = planned(joined);
      assert.ok(copies(joined, after).every((to) => to === id));
      assert.ok(difference(replicaCounts(after)) <= 1);
      const { leaders } = plan(joined);
      for (const { was, is } of changes(joined, after)) {
        if (!leaders.has(was.group) || !is.nodes.includes(was.leader)) continue;
        const kept = after.shards.map((shard) => (shard === is ? { ...is, leader: was.leader } : shard));
        const lessEven = squares(leaderCounts({ ...after, shards: kept })) > squares(leaderCounts(after));
        assert.ok(lessEven, 'a leader changes only where it had to go, or makes room for one that had to');
      }
    });
  });

  test('when a node leaves, no plan has fewer copies', () => {
    always({ nodesMax: 6, shardsMax: 6 }, (layout) => {
      const before = settled(layout);
      const left = { ...before, nodes: before.nodes.map((node) => ({ ...node, stays: node.id !== 1 })) };
      if (openIds(left).length === 0) return;
      const after = planned(left);
      assert.equal(copies(left, after).length, mostEven(openIds(left), placementChoices(left, after)).moves);
    });
  });

  test('nine nodes in three zones: one leaves, one comes, a zone is away', () => {
    const node = (id: number): PlanNode => ({ id, machine: '', zone: `z${id % 3}`, stays: true, isFit: true });
    const nodes = Array.from({ length: 9 }, (_, i) => node(i + 1));
    const shards = Array.from({ length: 360 }, (_, i) => ({ group: i + 1, nodes: [], leader: 0, pinned: null }));
    const start = settled({ nodes, shards, replicas: 3 });
    assert.deepEqual([replicaCounts(start), leaderCounts(start)], [Array(9).fill(120), Array(9).fill(40)]);

    const left = { ...start, nodes: nodes.map((each) => ({ ...each, stays: each.id !== 9 })) };
    const without = settled(left);
    assert.deepEqual(replicaCounts(without), [120, 120, 180, 120, 120, 180, 120, 120], 'two are left in its zone');
    assert.equal(copies(left, without).length, 120);

    const joined = { ...start, nodes: [...nodes, node(10)] };
    const withIt = settled(joined);
    assert.deepEqual(replicaCounts(withIt), [90, 120, 120, 90, 120, 120, 90, 120, 120, 90], 'it helps its zone');
    assert.deepEqual(copies(joined, withIt), Array(90).fill(10));
    assert.equal(difference(leaderCounts(withIt)), 0);

    const away = { ...start, nodes: nodes.map((each) => ({ ...each, isFit: each.zone !== 'z0' })) };
    assert.deepEqual([...plan(away).placements], [], 'it may return');
  });
});

describe('the plan itself', () => {
  test('does not depend on the order in which anything is named', () => {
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

  test('begins with what is most in danger: too few replicas, then too close, then uneven', () => {
    always({ labels: true, troubles: true }, (before) => {
      const after = planned(before);
      const shards = new Map(changes(before, after).map((change) => [change.is.group, change]));
      const turns = [...plan(before).placements.keys()].map((group) => {
        const { was, is } = shards.get(group) ?? assert.fail();
        const kept = before.nodes.filter(({ id, stays }) => stays && was.nodes.includes(id));
        if (kept.length < Math.max(was.nodes.length, is.nodes.length)) return kept.length;
        return closePairs(kept) > closePairs(before.nodes.filter(({ id }) => is.nodes.includes(id))) ? 10 : 20;
      });
      assert.deepEqual(
        turns,
        [...turns].sort((a, b) => a - b),
      );
    });
  });

  test('is made of whatever it is given', () => {
    const number = fc.oneof(
      fc.integer({ min: -1, max: 5 }),
      fc.constantFrom(0.5, Number.NaN, Number.POSITIVE_INFINITY),
    );
    const ids = fc.array(number, { maxLength: 6 });
    const label = fc.constantFrom('', 'a', 'b');
    const node = fc.record({ id: number, machine: label, zone: label, stays: fc.boolean(), isFit: fc.boolean() });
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
