// The placement planner: computes which shards should move to other nodes, and which should change leaders.
//
// The planner is a pure function of the current nodes and shards, without I/O, clock or randomness, so a new controller
// arrives at the same plan as its predecessor. controller.ts and move-scheduler.ts carry the plan out. This directory
// imports only from ts/base and ts/proto.
//
// `planPlacement` shows the steps in order. They use:
// - candidate-nodes.ts: the usable nodes, and the penalty for sharing a machine or zone.
// - target-placement.ts: the planned nodes and eligible leaders of one shard.
// - leader-latency.ts: whether a node's links are too slow for it to lead a shard.
// - copysets.ts: moves that keep the number of distinct node sets low.
// - balance.ts: the algorithm that balances replica counts with few moves.
// - replica-balance.ts: the allowed moves of replicas.
// - byte-balance.ts: balancing by size, once a shard is large.
// - move-candidates.ts: the shards that can be moved off each node.
// - leader-colocation.ts: one leader for the shards that share their nodes.

import { balance } from './balance.js';
import { balanceBytes } from './byte-balance.js';
import { CandidateNodes } from './candidate-nodes.js';
import { placeWholeShards } from './copysets.js';
import { planLeaders } from './leader-colocation.js';
import type { PlanNode, PlanShard } from './plan-input.js';
import { ReplicaBalance } from './replica-balance.js';
import { TargetPlacement } from './target-placement.js';

export interface Plan {
  /** The complete target node set of each shard that should move, with the most urgent move first. */
  readonly placements: ReadonlyMap<number, readonly number[]>;
  /** The new leader of each shard whose leader should change. That node already has a replica and keeps it. */
  readonly leaders: ReadonlyMap<number, number>;
}

/**
 * Plans the nodes and the leader of every shard. Each shard gets `replicationFactor` replicas, or one per node if there
 * are fewer nodes. The first goal is to spread them over machines and zones. The second is to balance replica
 * counts with as few moves as possible, or bytes if any shard exceeds `smallShardBytes`. Shards with the same nodes get
 * the same leader.
 *
 * Only a node that already has a replica can become leader. After the replicas have moved, the next plan may therefore
 * change leaders, and the plan after that is empty.
 */
export function planPlacement(
  nodes: readonly PlanNode[],
  shards: readonly PlanShard[],
  replicationFactor: number,
  smallShardBytes = Number.POSITIVE_INFINITY,
): Plan {
  const usableNodes = new CandidateNodes(nodes);
  const targets = [...shards]
    .sort((a, b) => a.group - b.group)
    .map((shard) => new TargetPlacement(shard, usableNodes, replicationFactor));
  for (const target of targets) target.chooseNodes(usableNodes);
  if (shards.some(({ bytes = 0 }) => bytes > smallShardBytes)) balanceBytes(targets, usableNodes, smallShardBytes);
  else balanceCounts(targets, usableNodes);
  for (const target of targets) target.findEligibleLeaders(usableNodes);
  return { placements: collectMoves(targets, smallShardBytes), leaders: planLeaders(targets) };
}

function balanceCounts(targets: readonly TargetPlacement[], usableNodes: CandidateNodes): void {
  placeWholeShards(targets, usableNodes);
  // The first pass allows only moves that copy no more data than is already planned.
  balance(usableNodes, new ReplicaBalance(targets, usableNodes, /* mayCopy */ false));
  balance(usableNodes, new ReplicaBalance(targets, usableNodes, /* mayCopy */ true));
}

/**
 * Orders the moves by priority, and then by how few replicas the shard currently has. Among
 * equals, large shards move first, because `balanceBytes` has placed the smaller shards on the assumption that the
 * large shards have moved.
 */
function collectMoves(targets: readonly TargetPlacement[], smallShardBytes: number): Plan['placements'] {
  const sizeOf = ({ shard: { bytes = 0 } }: TargetPlacement): number => (bytes > smallShardBytes ? bytes : 0);
  const moving = targets
    .filter((target) => target.needsMove)
    .map((target) => ({ target, priority: target.movePriority }));
  moving.sort(
    (a, b) =>
      a.priority - b.priority ||
      a.target.currentNodes.length - b.target.currentNodes.length ||
      sizeOf(b.target) - sizeOf(a.target),
  );
  return new Map(
    moving.map(({ target }) => [target.shard.group, target.nodes.map((node) => node.id).sort((a, b) => a - b)]),
  );
}
