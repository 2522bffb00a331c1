// Which of the planned moves start, and which have to wait for others.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { MoveScheduler } from '../../../ts/placement/move-scheduler.js';
import type { PlacementOverrides } from '../../../ts/placement/overrides.js';
import type { PlanNode } from '../../../ts/placement/plan-input.js';
import type { ShardDescriptor } from '../../../ts/proto/control-messages.js';

const REPLICATION_FACTOR = 1;

/** Returns the groups that move. Each starts on `from`, and is pinned to its nodes in `targets` after the one before. */
function movingGroups(from: number[], targets: readonly number[][], damagedNode: number | undefined): number[] {
  const pinnedNodes = new Map<number, number[]>();
  const overrides = { pinnedNodes, preferredLeaders: new Map(), leadersByLoad: new Map() };
  const scheduler = new MoveScheduler(overrides as unknown as PlacementOverrides, (node) => node === damagedNode);
  const nodes = [1, 2, 3].map((id) => ({
    id,
    machine: '',
    zone: '',
    remainsInCluster: true,
    isHealthy: true,
  }));
  const shards: object[] = [];
  let groups: number[] = [];
  for (const [i, target] of targets.entries()) {
    shards.push({ group: i + 2, nodes: from, learners: [], leader: 1, bytes: 0 });
    pinnedNodes.set(i + 2, target);
    const commands = scheduler.nextCommands(nodes, shards as ShardDescriptor[], REPLICATION_FACTOR, /* nowMs */ 0);
    groups = commands.flatMap((command) => (command.type === 'place' ? command.group : []));
  }
  return groups;
}

test('only two shards move at a time', () => {
  assert.deepEqual(movingGroups([1], [[2], [2], [3]], /* damagedNode */ undefined), [2, 3]);
});

test('moves to a node with a damaged store hold up each other, but no move to another node', () => {
  assert.deepEqual(movingGroups([1], [[2], [2], [2], [3], [3], [3]], /* damagedNode */ 2), [2, 3, 5, 6]);
});

test('moves whose new quorum needs a damaged node hold up no other move', () => {
  const needsNode2 = [1, 2];
  assert.deepEqual(movingGroups([1, 2, 3], [needsNode2, needsNode2, [3]], /* damagedNode */ 2), [2, 3, 4]);
});

/**
 * Returns a function that plans for three replicas on five nodes, and returns the target nodes by group. Node 5 is down
 * unless it is changed.
 */
function createPlanner(changes: Readonly<Record<number, Partial<PlanNode>>>, pins: [number, number[]][] = []) {
  const overrides = { pinnedNodes: new Map(pins), preferredLeaders: new Map(), leadersByLoad: new Map() };
  const scheduler = new MoveScheduler(overrides as unknown as PlacementOverrides, () => false);
  const defaults = { machine: '', zone: '', remainsInCluster: true, isHealthy: true };
  const nodes = [1, 2, 3, 4, 5].map((id) => ({ id, ...defaults, ...(changes[id] ?? { isHealthy: id < 5 }) }));
  return (...shards: readonly Partial<ShardDescriptor>[]) => {
    const all = shards.map((shard, i) => ({ group: i + 2, nodes: [1, 2, 3], learners: [], bytes: 0, ...shard }));
    const commands = scheduler.nextCommands(nodes, all as ShardDescriptor[], /* replicationFactor */ 3, /* nowMs */ 0);
    return Object.fromEntries(commands.flatMap((each) => (each.type === 'place' ? [[each.group, each.nodes]] : [])));
  };
}

test('a shard keeps a departing replica while the only spare node has no room for it, and a smaller one moves', () => {
  const plan = createPlanner({ 3: { remainsInCluster: false }, 4: { roomBytes: 500 } });
  assert.deepEqual(plan({ bytes: 1_000 }, { bytes: 100 }), { 3: [1, 2, 4] });
});

for (const [roomy, full] of [
  [4, 5],
  [5, 4],
] as const)
  test(`a small shard moves to node ${roomy}, although both spare nodes are too full for a large one`, () => {
    const plan = createPlanner({
      3: { remainsInCluster: false },
      [roomy]: { roomBytes: 500 },
      [full]: { roomBytes: 10 },
    });
    assert.deepEqual(plan({ bytes: 1_000 }, { bytes: 100 }), { 3: [1, 2, roomy] });
  });

test('a forced removal does not wait for room', () => {
  const plan = createPlanner({ 3: { remainsInCluster: false, isRemovalForced: true }, 4: { roomBytes: 500 } });
  assert.deepEqual(plan({ bytes: 1_000 }), { 2: [1, 2] });
});

for (const [roomOfNode4, nodes] of [
  [500, [1, 2]],
  [5_000, [1, 2, 4]],
] as const)
  test(`a forced removal proceeds to nodes ${nodes}, and the replica of another departing node waits for room`, () => {
    const departing = { 2: { remainsInCluster: false }, 3: { remainsInCluster: false, isRemovalForced: true } };
    const plan = createPlanner({ ...departing, 4: { roomBytes: roomOfNode4 }, 5: { roomBytes: 500 } });
    assert.deepEqual(plan({ bytes: 1_000 }), { 2: nodes });
  });

test('a small shard with too few replicas gains one on a node that is too full for a large shard', () => {
  const plan = createPlanner({ 3: { remainsInCluster: false }, 4: { roomBytes: 500 } });
  assert.deepEqual(plan({ nodes: [1, 2], bytes: 1_000 }, { nodes: [1, 2], bytes: 100 }), { 3: [1, 2, 4] });
});

test('a small shard keeps its three zones, although both spare nodes are too full for a large one', () => {
  const plan = createPlanner({
    1: { zone: 'a' },
    2: { zone: 'b' },
    3: { zone: 'c', remainsInCluster: false },
    4: { zone: 'a', roomBytes: 500 },
    5: { zone: 'c', roomBytes: 500 },
  });
  assert.deepEqual(plan({ bytes: 1_000 }, { bytes: 100 }), { 3: [1, 2, 5] });
});

const DISPUTED = { learners: [4], verdict: { checkedAtMs: 1, diverged: [], isDisputed: true } };

test('a dispute ends a move for balance that has already begun', () => {
  const plan = createPlanner({});
  const [group] = Object.keys(plan({}, {})).map(Number);
  assert.deepEqual(plan(group === 2 ? DISPUTED : {}, group === 3 ? DISPUTED : {})[group ?? 0], [1, 2, 3]);
});

test('a dispute does not end the replacement of a departing replica', () => {
  const plan = createPlanner({ 3: { remainsInCluster: false } });
  assert.deepEqual([plan({}), plan(DISPUTED)], [{ 2: [1, 2, 4] }, { 2: [1, 2, 4] }]);
});

test('disputed shards with too few replicas gain one, and lose none for balance', () => {
  const shard = { ...DISPUTED, nodes: [1, 2], learners: [] };
  const targets = Object.values(createPlanner({ 5: {} })(shard, shard));
  assert.deepEqual(
    targets.map((nodes) => [nodes.length, ...nodes.slice(0, 2)]),
    [
      [3, 1, 2],
      [3, 1, 2],
    ],
  );
});

test('a disputed shard stays on its nodes while one of the nodes to which it is pinned is down', () => {
  const shard = { ...DISPUTED, learners: [] };
  assert.deepEqual(createPlanner({}, [[2, [1, 2, 5]]])(shard, shard, shard), {});
});
