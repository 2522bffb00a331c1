// Turns the planner's result (plan.ts) into commands for shard leaders: move the shard to these nodes, or transfer its
// leadership. Only a few shards move at a time, and a later plan does not redirect a move for balance.

import type { ControlMessage, ShardDescriptor } from '../proto/control-messages.js';
import { areSameNodes } from '../proto/placement.js';
import { assignmentsAfterSplits } from './leader-load.js';
import type { PlacementOverrides } from './overrides.js';
import { type Plan, planPlacement } from './plan.js';
import type { PlanNode } from './plan-input.js';

const CONCURRENT_MOVES_MAX = 2;
/** A move that takes longer than this, such as one to a full disk, no longer counts toward the concurrency limit. */
const STALLED_MOVE_MS = 600_000;

interface Move {
  readonly to: readonly number[];
  readonly startedAt: number;
  /** The `roomBytes` of the nodes at `startedAt`. */
  readonly initialRoom: ReadonlyMap<number, number | undefined>;
}

/** Plans all shards, or only one, on the given nodes. */
type Planner = (nodes: readonly PlanNode[], onlyGroup?: number) => Plan;

export class MoveScheduler {
  /** The groups that stay on a departing node in the last plan, because too few other nodes have room for them. */
  waitingForRoom: ReadonlySet<number> = new Set();
  readonly #overrides: PlacementOverrides;
  readonly #isDamaged: (node: number) => boolean;
  /** The moves in progress, by group. They continue even if a later plan would prefer other nodes. */
  readonly #activeMoves = new Map<number, Move>();

  /** @param isDamaged - Returns whether a node is known to have a damaged store. */
  constructor(overrides: PlacementOverrides, isDamaged: (node: number) => boolean) {
    this.#isDamaged = isDamaged;
    this.#overrides = overrides;
  }

  targetsOf(group: number): readonly number[] | undefined {
    return this.#activeMoves.get(group)?.to;
  }

  cancel(group: number): void {
    this.#activeMoves.delete(group);
  }

  cancelAll(): void {
    this.#activeMoves.clear();
  }

  /** Returns the commands to send to shard leaders now. Empty if the placement matches the plan. */
  nextCommands(
    nodes: readonly PlanNode[],
    shards: readonly ShardDescriptor[],
    replicationFactor: number,
    nowMs: number,
    smallShardBytes?: number,
  ): ControlMessage[] {
    this.#removeObsolete(nodes, shards);
    // After a split, the leader assignments of the new shards are stored only with the next load report.
    const inherited = assignmentsAfterSplits(shards, this.#overrides.leadersByLoad);
    const planShards = shards.map(({ group, nodes: currentNodes, bytes, leader, verdict }) => {
      // The planner must keep a `pinned` shard on those nodes. An active move counts as a pin, so that it is not
      // redirected.
      const pinned = this.#activeMoves.get(group)?.to ?? this.#overrides.pinnedNodes.get(group) ?? null;
      return {
        group,
        nodes: currentNodes,
        bytes,
        leader,
        pinned,
        preferredLeader: this.#overrides.preferredLeaders.get(group),
        leaderByLoad: (inherited.get(group) ?? this.#overrides.leadersByLoad.get(group))?.node,
        diverged: verdict?.diverged,
        isDisputed: verdict?.isDisputed,
      };
    });
    const planFor: Planner = (usable, onlyGroup) => {
      const selected = onlyGroup === undefined ? planShards : planShards.filter(({ group }) => group === onlyGroup);
      return planPlacement(usable, selected, replicationFactor, smallShardBytes);
    };
    const { placements, leaders, waitingForRoom } = planWithinRoom(nodes, shards, planFor);
    this.waitingForRoom = waitingForRoom;
    this.#startMoves(placements, nodes, shards, nowMs);
    const commands: ControlMessage[] = [];
    for (const { group, confIndex, learners, nodes: currentNodes } of shards) {
      // Learners without an active move are left over from an aborted move. A `place` command for the current nodes
      // removes them. The leader ignores the command if its configuration is no longer the one at `confIndex`.
      const to = this.#activeMoves.get(group)?.to ?? (learners.length > 0 ? currentNodes : undefined);
      if (to !== undefined) commands.push({ type: 'place', group, nodes: to, confIndex });
    }
    for (const [group, node] of leaders)
      if (!this.#activeMoves.has(group)) commands.push({ type: 'transferLeadership', group, node });
    return commands;
  }

  /**
   * Removes the moves that have completed, and those with a target node that is leaving the cluster. In a dispute, also
   * removes a move that would delete a replica by the planner's own choice.
   */
  #removeObsolete(nodes: readonly PlanNode[], shards: readonly ShardDescriptor[]): void {
    const isRemaining = (id: number): boolean => nodes.some((node) => node.id === id && node.remainsInCluster);
    for (const { group, nodes: currentNodes, learners, verdict } of shards) {
      const to = this.targetsOf(group);
      if (to === undefined) continue;
      const isComplete = learners.length === 0 && areSameNodes(currentNodes, to);
      const deletesDisputedReplica =
        verdict?.isDisputed === true &&
        !areSameNodes(this.#overrides.pinnedNodes.get(group) ?? [], to) &&
        currentNodes.some((id) => isRemaining(id) && !to.includes(id));
      if (isComplete || !to.every(isRemaining) || deletesDisputedReplica) this.cancel(group);
    }
  }

  #startMoves(
    placements: Iterable<readonly [number, readonly number[]]>,
    nodes: readonly PlanNode[],
    shards: readonly ShardDescriptor[],
    nowMs: number,
  ): void {
    const allHealthy = (to: readonly number[]): boolean =>
      nodes.every((node) => node.isHealthy || !to.includes(node.id));
    const groupsWithLearners = new Set(shards.filter(({ learners }) => learners.length > 0).map(({ group }) => group));
    // A shard without a leader cannot move, so its move does not count toward the concurrency limit.
    const groupsWithLeader = new Set(shards.filter(({ leader }) => leader !== undefined).map(({ group }) => group));
    const isProgressing = (group: number, move: Move): boolean =>
      groupsWithLeader.has(group) && nowMs - move.startedAt < STALLED_MOVE_MS && allHealthy(move.to);
    const initialRoom = new Map(nodes.map(({ id, roomBytes }) => [id, roomBytes]));
    for (const [group, to] of placements) {
      // A move that waits for a damaged node counts toward the limit only when another such move is about to start.
      const isWaiting = this.#waitsForDamagedNode(group, to, shards);
      const progressing = [...this.#activeMoves].filter(
        ([other, move]) =>
          isProgressing(other, move) && (isWaiting || !this.#waitsForDamagedNode(other, move.to, shards)),
      );
      // An active move keeps its start time.
      const isAlreadyActive = areSameNodes(to, this.#activeMoves.get(group)?.to ?? []);
      const mayStart =
        progressing.length < CONCURRENT_MOVES_MAX && this.#fitsBesideActiveMoves(group, to, nodes, shards);
      // A shard with learners is already partly moved, so it may continue regardless of the limit.
      if (!isAlreadyActive && (mayStart || groupsWithLearners.has(group)))
        this.#activeMoves.set(group, { to, startedAt: nowMs, initialRoom });
    }
  }

  /**
   * Until its store is rebuilt, a damaged node takes no new replica, and does not count towards the quorum of the new
   * voters. The rebuild may in turn be blocked until another shard has moved.
   */
  #waitsForDamagedNode(group: number, to: readonly number[], shards: readonly ShardDescriptor[]): boolean {
    const damaged = to.filter((id) => this.#isDamaged(id));
    const isNew = (id: number): boolean => !shards.find((each) => each.group === group)?.nodes.includes(id);
    return 2 * damaged.length >= to.length || damaged.some(isNew);
  }

  /**
   * Returns whether the nodes `to` have room for the shard, besides what the active moves reserve.
   *
   * A move reserves the part of its shard that has not arrived yet. One that cannot proceed, for lack of a leader or of
   * room, reserves nothing, because it would block all other moves to that node.
   */
  #fitsBesideActiveMoves(
    group: number,
    to: readonly number[],
    nodes: readonly PlanNode[],
    shards: readonly ShardDescriptor[],
  ): boolean {
    const shard = shards.find((each) => each.group === group);
    const others = shards.filter(
      (each) => each !== shard && each.leader !== undefined && this.#activeMoves.has(each.group),
    );
    return nodes.every(({ id, roomBytes = Number.POSITIVE_INFINITY }) => {
      const reserved = others
        .map((each) => this.#bytesToArrive(each, id, roomBytes))
        .filter((bytes) => bytes < roomBytes)
        .reduce((total, bytes) => total + bytes, 0);
      if (shard === undefined || !to.includes(id) || reserved === 0) return true;
      return hasRoomForShard({ id, roomBytes: roomBytes - reserved }, shard);
    });
  }

  /**
   * Returns how much of a moving shard `node` has yet to receive. Assumes that the room which the node has lost since
   * the move started holds rows of the shard.
   */
  #bytesToArrive({ group, nodes, bytes }: ShardDescriptor, node: number, roomBytes: number): number {
    const move = this.#activeMoves.get(group);
    if (!move?.to.includes(node) || nodes.includes(node) || !Number.isFinite(roomBytes)) return 0;
    const arrivedBytes = Math.max(0, (move.initialRoom.get(node) ?? roomBytes) - roomBytes);
    return Math.max(0, bytes - arrivedBytes);
  }
}

/** A shard's size is an estimate, so a new replica needs somewhat more room. */
export const SHARD_SIZE_MARGIN = 1.2;

/** Returns whether the node can hold the shard. A learner may already have its rows, so any room suffices for it. */
export function hasRoomForShard(
  { id, roomBytes = Number.POSITIVE_INFINITY }: Pick<PlanNode, 'id' | 'roomBytes'>,
  { nodes, learners, bytes }: ShardDescriptor,
): boolean {
  return nodes.includes(id) || roomBytes > (learners.includes(id) ? 0 : SHARD_SIZE_MARGIN * bytes);
}

/**
 * Plans the placement within the nodes' room. A shard that would have fewer replicas for lack of room keeps those on
 * departing nodes, except where the operator has forced the removal.
 */
function planWithinRoom(
  nodes: readonly PlanNode[],
  shards: readonly ShardDescriptor[],
  planFor: Planner,
): Plan & { readonly waitingForRoom: ReadonlySet<number> } {
  const ideal = planFor(nodes);
  const plan = replanWithoutFullNodes(ideal, nodes, shards, planFor);
  const placements = new Map(plan.placements);
  const waitingForRoom = new Set<number>();
  const isRemovalForced = (id: number): boolean => nodes.some((node) => node.id === id && node.isRemovalForced);
  for (const shard of shards) {
    const { group, nodes: current } = shard;
    const nodesIn = (each: Plan): readonly number[] => each.placements.get(group) ?? current;
    if (nodesIn(plan).length >= nodesIn(ideal).length) continue;
    // A node that is too full for a larger shard may still have room for this one.
    const usable = nodes.map((node) => ({ ...node, lacksRoom: !hasRoomForShard(node, shard) }));
    const planned = nodesIn(planFor(usable, group));
    const missingCount = Math.max(0, Math.min(nodesIn(ideal).length, current.length) - planned.length);
    const kept = current.filter((id) => !planned.includes(id) && !isRemovalForced(id)).slice(0, missingCount);
    if (kept.length > 0) waitingForRoom.add(group);
    const to = [...planned, ...kept].sort((a, b) => a - b);
    if (areSameNodes(to, current) || (kept.length > 0 && !current.some(isRemovalForced))) placements.delete(group);
    else placements.set(group, to);
  }
  return { ...plan, placements, waitingForRoom };
}

/**
 * Plans again without the nodes that `plan` gives a shard for which they have no room. Other full nodes still take
 * part, so that balancing can move replicas off them.
 */
function replanWithoutFullNodes(
  plan: Plan,
  nodes: readonly PlanNode[],
  shards: readonly ShardDescriptor[],
  planFor: Planner,
): Plan {
  const isOverfilled = (node: PlanNode): boolean =>
    node.isHealthy &&
    !node.lacksRoom &&
    shards.some((shard) => plan.placements.get(shard.group)?.includes(node.id) && !hasRoomForShard(node, shard));
  if (!nodes.some(isOverfilled)) return plan;
  const usable = nodes.map((node) => (isOverfilled(node) ? { ...node, lacksRoom: true } : node));
  return replanWithoutFullNodes(planFor(usable), usable, shards, planFor);
}
