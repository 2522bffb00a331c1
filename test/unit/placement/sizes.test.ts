// The rules that depend on the sizes of shards: when they split, and how their bytes are balanced.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { MoveScheduler } from '../../../ts/placement/move-scheduler.js';
import type { PlacementOverrides } from '../../../ts/placement/overrides.js';
import { planPlacement } from '../../../ts/placement/plan.js';
import type { PlanShard } from '../../../ts/placement/plan-input.js';
import { checkAutoSplit, type SplitContext, sizeSplitLimit } from '../../../ts/placement/split-rules.js';
import type { ShardDescriptor } from '../../../ts/proto/control-messages.js';

const REPLICATION_FACTOR = 3;
const SMALL_SHARD_BYTES = 1;

const idsUpTo = (count: number): number[] => Array.from({ length: count }, (_, i) => i + 1);

test('a shard splits at the size limit only if that helps to spread the data', () => {
  for (const [nodeCount, replicas, sizes, expected] of [
    [1, 1, [500], null],
    [2, 3, [20], 64],
    [3, 3, [20], 64],
    [5, 5, [20], 64],
    [4, 3, [10], 8],
    [4, 3, [60], 16],
    [6, 3, [60], 8],
    [6, 3, [100, 100], 32],
    [6, 3, [1_000, 1_000], 64],
    [3, 1, [10, 10], 8],
  ] as const) {
    const shards = sizes.map((bytes) => ({ bytes }));
    assert.equal(sizeSplitLimit(/* size */ 8, replicas, shards, nodeCount), expected, `${nodeCount}: ${sizes}`);
  }
  assert.equal(sizeSplitLimit(null, 3, [{ bytes: 500 }], 6), null);
});

/** Carries out only the first two moves of each plan, as the controller does, until nothing moves. */
function settle(nodeCount: number, initial: readonly PlanShard[], zoneOf = (_id: number) => '') {
  const nodes = idsUpTo(nodeCount).map((id) => ({
    id,
    machine: '',
    zone: zoneOf(id),
    remainsInCluster: true,
    isHealthy: true,
  }));
  let shards = initial;
  for (let round = 0; ; round++) {
    assert.ok(round < 50, 'the plans do not converge');
    const { placements } = planPlacement(nodes, shards, REPLICATION_FACTOR, SMALL_SHARD_BYTES);
    if (placements.size === 0) break;
    const moves = new Map([...placements].slice(0, 2));
    shards = shards.map((shard) => ({ ...shard, nodes: moves.get(shard.group) ?? shard.nodes }));
  }
  const loads = nodes.map(({ id }) => shards.reduce((sum, s) => sum + (s.nodes.includes(id) ? (s.bytes ?? 0) : 0), 0));
  return { shards, loads };
}

const onFirstNodes = (sizes: readonly number[]): PlanShard[] =>
  sizes.map((bytes, i) => ({ group: i + 2, nodes: [1, 2, 3], pinned: null, bytes }));

test('new nodes take an even share of the bytes, whatever the number of shards', () => {
  assert.deepEqual(settle(4, onFirstNodes([12, 12, 12, 12, 12])).loads, [48, 48, 48, 36]);
  const { shards, loads } = settle(6, onFirstNodes([40, 10, 10, 10, 10]));
  assert.deepEqual(loads, [40, 40, 40, 40, 40, 40]);
  assert.equal(new Set(shards.map(({ nodes }) => `${nodes}`)).size, 2, 'the replicas of a shard move together');
});

test('small shards do not keep large ones from moving', () => {
  assert.ok(Math.max(...settle(8, onFirstNodes([1, 1, 29, 24, 21, 18, 3, 23])).loads) < 60);
});

test('changes of the size estimates by a fifth move nothing', () => {
  const { shards } = settle(6, onFirstNodes([12, 12, 12, 12, 12, 12]));
  const changed = shards.map((shard) => ({ ...shard, bytes: shard.nodes.includes(1) ? 13.2 : 10.8 }));
  assert.deepEqual(settle(6, changed).shards, changed);
});

test('balancing bytes respects pins and zones', () => {
  const [first, ...others] = onFirstNodes([40, 10, 10, 10]);
  const zoneOf = (id: number) => `zone ${id > 3 ? 1 : id}`;
  const { shards } = settle(6, [{ ...(first ?? assert.fail()), pinned: [1, 2, 3] }, ...others], zoneOf);
  assert.deepEqual(shards[0]?.nodes, [1, 2, 3]);
  for (const { nodes } of shards) assert.equal(new Set(nodes.map(zoneOf)).size, 3);
});

test('two moves to one node start together only if it has room for both', () => {
  const overrides = { pinnedNodes: new Map(), preferredLeaders: new Map(), leadersByLoad: new Map() };
  const shards = onFirstNodes([10, 10, 10, 10]).map((shard) => ({ ...shard, leader: 1, learners: [] }));
  const moveCount = (roomBytes: number): number => {
    const nodes = idsUpTo(4).map((id) => ({
      id,
      machine: '',
      zone: '',
      remainsInCluster: true,
      isHealthy: true,
      roomBytes,
    }));
    const scheduler = new MoveScheduler(overrides as unknown as PlacementOverrides, /* isDamaged */ () => false);
    const descriptors = shards as unknown as ShardDescriptor[];
    const commands = scheduler.nextCommands(nodes, descriptors, REPLICATION_FACTOR, /* nowMs */ 0, SMALL_SHARD_BYTES);
    return commands.filter(({ type }) => type === 'place').length;
  };
  assert.deepEqual([moveCount(15), moveCount(25)], [1, 2]);
});

test('a partly copied shard reserves the room for its remainder, and does not block the repair of a small shard', () => {
  const overrides = { pinnedNodes: new Map(), preferredLeaders: new Map(), leadersByLoad: new Map() };
  const scheduler = new MoveScheduler(overrides as unknown as PlacementOverrides, /* isDamaged */ () => false);
  const movedGroups = (roomBytes: number, shards: readonly object[]): number[] => {
    const nodes = idsUpTo(4).map((id) => ({
      ...{ id, machine: '', zone: '', remainsInCluster: id !== 3, isHealthy: id !== 3 },
      roomBytes: id === 4 ? roomBytes : 1_000,
    }));
    const descriptors = shards as ShardDescriptor[];
    const commands = scheduler.nextCommands(nodes, descriptors, REPLICATION_FACTOR, /* nowMs */ 0, SMALL_SHARD_BYTES);
    return commands.flatMap((command) => (command.type === 'place' ? [command.group] : []));
  };
  const [large, small, medium] = onFirstNodes([64, 2, 35]).map((shard) => ({ ...shard, leader: 1, learners: [] }));
  assert.deepEqual(movedGroups(100, [{ ...large }]), [large?.group]);
  assert.deepEqual(movedGroups(50, [{ ...large, learners: [4] }, { ...medium }]), [large?.group]);
  assert.deepEqual(movedGroups(50, [{ ...large, learners: [4] }, { ...small }]), [large?.group, small?.group]);
});

test('a delayed request for an automatic split is refused if the limit or the key range has changed', () => {
  const shard = { group: 2, start: '', end: '', nodes: [1, 2, 3], bytes: 10 } as unknown as ShardDescriptor;
  const context: SplitContext = {
    shards: [shard],
    nodes: idsUpTo(4).map((id) => ({ id, machine: '', zone: '', remainsInCluster: true, isHealthy: true })),
    members: { voters: [1, 2, 3], learners: [4] },
    replicationFactor: REPLICATION_FACTOR,
    limits: { size: 100, load: 500 },
    overrides: { pinnedNodes: new Map(), preferredLeaders: new Map() } as unknown as PlacementOverrides,
  };
  const isAllowed = (by: 'size' | 'load', limit: number, end = ''): boolean =>
    checkAutoSplit({ type: 'autoSplit', by, limit, start: '', end: '' }, { ...shard, end }, context) === undefined;
  assert.deepEqual([isAllowed('load', 500), isAllowed('size', 100)], [true, true]);
  assert.deepEqual([isAllowed('load', 400), isAllowed('size', 50), isAllowed('load', 500, 'm')], [false, false, false]);
});
