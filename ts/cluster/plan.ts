// The placement planner: computes which shards should move to other nodes, and which should change leaders.
//
// The planner is a pure function of the current nodes and shards, without I/O, clock or randomness, so a new controller
// arrives at the same plan as its predecessor. controller.ts and move-scheduler.ts carry the plan out. This directory
// imports only from ts/base and ts/proto.
//
// `planPlacement` shows the steps in order. They use:
// - candidate-nodes.ts: the usable nodes, and the penalty for sharing a machine or zone.
// - target-placement.ts: the planned nodes and leader of one shard.
// - balance.ts: the algorithm that balances a resource with few moves.
// - replica-balance.ts, leader-balance.ts: the allowed moves of replicas and of leaderships.
// - move-candidates.ts: the shards that can be moved off each node.

import { evenOut } from './even-out.js';
import { Holders } from './holders.js';
import { Home } from './homes.js';
import { Leaderships } from './leaderships.js';
import type { PlanNode, PlanShard } from './plan-input.js';
import { Replicas } from './replicas.js';

export interface Plan {
  /** The complete target node set of each shard that should move, with the most urgent move first. */
  readonly placements: ReadonlyMap<number, readonly number[]>;
  /** The new leader of each shard whose leader should change. That node already has a replica and keeps it. */
  readonly leaders: ReadonlyMap<number, number>;
}

/**
 * Plans the nodes and the leader of every shard. Each shard gets `replicationFactor` replicas, or one per node if there
 * are fewer nodes. The first goal is to spread them over machines and zones. The second is to balance replica and
 * leader counts with as few moves as possible.
 *
 * Only a node that already has a replica can become leader. After the replicas have moved, the next plan may therefore
 * change leaders, and the plan after that is empty.
 */
export function planPlacement(nodes: readonly PlanNode[], shards: readonly PlanShard[], replicas: number): Plan {
  const holders = new Holders(nodes);
  const homes = [...shards].sort((a, b) => a.group - b.group).map((shard) => new Home(shard, holders, replicas));
  for (const home of homes) home.settle(holders);
  evenOut(holders, new Replicas(homes, holders, true)); // First, only moves that copy no additional data.
  evenOut(holders, new Replicas(homes, holders, false));
  for (const home of homes) home.settleLeader();
  evenOut(holders, new Leaderships(homes));
  return { placements: placementsOf(homes), leaders: leadersOf(homes) };
}

/** Orders the moves by priority, and then by fewest remaining replicas. */
function placementsOf(homes: readonly Home[]): Plan['placements'] {
  const moving = homes.filter((home) => home.isElsewhere).map((home) => ({ home, stage: home.stage }));
  moving.sort((a, b) => a.stage - b.stage || a.home.before.length - b.home.before.length);
  return new Map(
    moving.map(({ home }) => [home.shard.group, home.holders.map((holder) => holder.id).sort((a, b) => a - b)]),
  );
}

function leadersOf(homes: readonly Home[]): Plan['leaders'] {
  const leaders = new Map<number, number>();
  for (const { leader, shard } of homes) {
    if (leader !== null && leader.id !== shard.leader) leaders.set(shard.group, leader.id);
  }
  return leaders;
}
