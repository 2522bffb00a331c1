// Which of the planned moves start, and which have to wait for others.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { MoveScheduler } from '../../../ts/placement/move-scheduler.js';
import type { PlacementOverrides } from '../../../ts/placement/overrides.js';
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
