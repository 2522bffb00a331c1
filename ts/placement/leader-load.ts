// Moves shard leaders away from a node that is running out of CPU. An *assignment* records the node to which a leader
// was moved (*spread*) for that reason. ts/kv/admin/load-reporter.ts sends the reports.
import type { LoadReport, ShardDescriptor } from '../proto/control-messages.js';
import { CandidateNodes } from './candidate-nodes.js';
import type { LoadAssignment, PlacementOverrides } from './overrides.js';
import type { PlanNode } from './plan-input.js';

/** A node is *saturated* from this utilization on. */
const SATURATED_PERCENT = 85;
/** A node has *headroom* up to this utilization. The margin is needed because spread leaders form smaller batches. */
const HEADROOM_PERCENT = 60;
/** Leaders stay if moving them would lower the node's utilization by less than this. */
const RELIEF_PERCENT_MIN = 5;
/** Leaders are spread once their node is saturated in this many consecutive reports, normally two seconds apart. */
const SPREAD_AFTER_REPORTS = 5;
/** Once one destination has shown headroom for `SPREAD_AFTER_REPORTS`, the others need only this many reports. */
const SHARE_AFTER_REPORTS = 3;
/** An assignment is removed once its shard has been calm (see `CALM_RATE_FACTOR`) for this many report intervals. */
const GATHER_AFTER_REPORTS = 150;
/** A node's load is forgotten after this many intervals without a report. */
const STALE_AFTER_REPORTS = 4;
/** A moved leader may move again once its request rate has grown by this factor since the assignment. */
const REASSIGN_RATE_FACTOR = 1.5;
/**
 * A shard is *calm* below this fraction of its rate at the assignment. If it stays calm, its leader is colocated
 * (*gathered*) again.
 */
const CALM_RATE_FACTOR = 0.5;
/** The most leaders that one write to the system keys moves. */
const CHANGES_PER_UPDATE_MAX = 256;

type Shard = Pick<ShardDescriptor, 'group' | 'nodes' | 'leader' | 'verdict'>;

interface NodeLoad {
  readonly reportedAt: number;
  /** The latest utilizations in percent, newest first. */
  readonly percents: readonly number[];
  /** The operations per second of the node's busy leaders, by group. */
  readonly rates: ReadonlyMap<number, number>;
}

/**
 * Returns new assignments for each assigned shard that has split, and for its children: the same node, and an equal
 * share of the rate. Otherwise a child would return to the relieved node at once, and its parent would appear calm.
 *
 * @param shards - In key order.
 */
export function assignmentsAfterSplits(
  shards: readonly Shard[],
  stored: PlacementOverrides['leadersByLoad'],
): ReadonlyMap<number, LoadAssignment> {
  const inherited = new Map<number, LoadAssignment>();
  for (const [first, parent] of shards.entries()) {
    const assignment = stored.get(parent.group);
    if (assignment === undefined || assignment.nextGroup === shards[first + 1]?.group) continue;
    const { node, nextGroup } = assignment;
    const end = nextGroup === undefined ? shards.length : shards.findIndex(({ group }) => group === nextGroup);
    if (end === -1) continue; // This node's shard map is older than the assignment.
    const opsPerSecond = assignment.opsPerSecond / (end - first);
    for (const [i, { group }] of shards.slice(first, end).entries())
      inherited.set(group, { node, opsPerSecond, nextGroup: shards[first + i + 1]?.group });
  }
  return inherited;
}

/**
 * Assigns the busy leaders of a saturated node to nodes with headroom, and removes the assignments after a long calm.
 * The planner carries them out, and keeps all other leaders together (leader-colocation.ts).
 *
 * SAFETY: leadership does not oscillate.
 * Claim:   while the request rates are steady, no shard splits and no node fails, load moves each leader at most once.
 * Why:     an assignment records the shard's rate, and is replaced or removed only at a much higher or lower rate. Low
 *          utilization alone removes none, because it may be the effect of the assignment. Assignments are stored in
 *          system keys. Only the observations are in memory, so a change of controller can only delay a move.
 * Tested:  test/unit/placement/leader-load.test.ts, test/unit/scenarios/shards/leader-placement.test.ts
 */
export class LeaderLoadBalancer {
  readonly #overrides: PlacementOverrides;
  readonly #reportIntervalMs: number;
  readonly #loads = new Map<number, NodeLoad>();
  /** The time since which each assigned shard has been calm, by group. */
  readonly #calmSince = new Map<number, number>();
  #hasNewReports = false;

  constructor(overrides: PlacementOverrides, reportIntervalMs: number) {
    this.#overrides = overrides;
    this.#reportIntervalMs = reportIntervalMs;
  }

  onReport(node: number, { utilizationPercent, leaders }: LoadReport, now: number): void {
    this.#dropStaleLoads(now);
    const percents = [utilizationPercent, ...(this.#loads.get(node)?.percents ?? [])].slice(0, SPREAD_AFTER_REPORTS);
    const rates = new Map(leaders.map(({ group, opsPerSecond }) => [group, opsPerSecond]));
    this.#loads.set(node, { reportedAt: now, percents, rates });
    this.#hasNewReports = true;
  }

  /** Forgets all observations. Called when this node becomes the controller. */
  reset(): void {
    this.#loads.clear();
    this.#calmSince.clear();
  }

  /** Stores the changes that the reports call for. Returns the numbers of leaders to be spread and gathered. */
  async update(
    nodes: () => readonly PlanNode[],
    shards: readonly Shard[],
    now: number,
  ): Promise<{ spread: number; gathered: number }> {
    // While writes fail, another attempt would only keep the controller from sending its commands.
    if (!this.#hasNewReports || this.#overrides.needsReload) return { spread: 0, gathered: 0 };
    this.#hasNewReports = false;
    await this.#overrides.leadersByLoad.setAll(assignmentsAfterSplits(shards, this.#overrides.leadersByLoad));
    this.#dropStaleLoads(now);
    const calm = this.#takeCalmShards(shards, now);
    let assignments = new Map<number, LoadAssignment>();
    for (const node of this.#loads.keys()) {
      if (assignments.size === 0 && this.#hasStayed(node, (percent) => percent >= SATURATED_PERCENT))
        assignments = this.#relieve(node, new CandidateNodes(nodes()), shards);
    }
    await this.#overrides.leadersByLoad.removeWhere((group) => calm.has(group));
    await this.#overrides.leadersByLoad.setAll(assignments);
    return { spread: assignments.size, gathered: calm.size };
  }

  /** Assigns the busiest leaders of `source` to other nodes, while that lowers the higher of the two utilizations. */
  #relieve(source: number, nodes: CandidateNodes, shards: readonly Shard[]): Map<number, LoadAssignment> {
    const led = shards.filter(({ leader }) => leader === source).sort((a, b) => this.#rateOf(b) - this.#rateOf(a));
    const totalRate = led.reduce((sum, shard) => sum + this.#rateOf(shard), 0);
    const estimates = new Map<number, number>();
    const estimate = (node: number): number => estimates.get(node) ?? this.#percentOf(node);
    const assignments = new Map<number, LoadAssignment>();
    for (const shard of led.filter((candidate) => this.#isMovable(candidate)).slice(0, CHANGES_PER_UPDATE_MAX)) {
      const [node] = this.#destinations(shard, nodes).sort((a, b) => estimate(a) - estimate(b));
      if (node === undefined) continue;
      const opsPerSecond = this.#rateOf(shard);
      // The destination already does a follower's work, so only the shard's share of the difference moves.
      const cost = ((this.#percentOf(source) - this.#percentOf(node)) * opsPerSecond) / totalRate;
      if (estimate(node) + cost >= Math.min(estimate(source), SATURATED_PERCENT)) continue;
      estimates.set(node, estimate(node) + cost).set(source, estimate(source) - cost);
      assignments.set(shard.group, { node, opsPerSecond, nextGroup: shards[shards.indexOf(shard) + 1]?.group });
    }
    const reliefPercent = this.#percentOf(source) - estimate(source);
    if (reliefPercent < RELIEF_PERCENT_MIN && assignments.size < CHANGES_PER_UPDATE_MAX) return new Map();
    // The next decision about these nodes must rest on reports that show the effect of this one.
    for (const node of estimates.keys()) this.#loads.delete(node);
    return assignments;
  }

  #isMovable(shard: Shard): boolean {
    if (this.#overrides.preferredLeaders.get(shard.group) !== undefined) return false;
    const assignment = this.#overrides.leadersByLoad.get(shard.group);
    const assignedRate = assignment !== undefined && assignment.node === shard.leader ? assignment.opsPerSecond : 0;
    return this.#rateOf(shard) > REASSIGN_RATE_FACTOR * assignedRate;
  }

  /**
   * Returns the nodes that can lead the shard and have headroom. Nodes report at different moments, so if all had to
   * show headroom equally long, the first to report would receive all leaders.
   */
  #destinations(shard: Shard, nodes: CandidateNodes): number[] {
    const able = nodes
      .find(shard.nodes)
      .filter(({ id, canLead }) => canLead && !nodes.isSlowLeader(id, shard.nodes))
      .map(({ id }) => id)
      .filter((id) => this.#hasHeadroom(id, SHARE_AFTER_REPORTS) && !shard.verdict?.diverged.includes(id));
    return able.some((id) => this.#hasHeadroom(id)) ? able : [];
  }

  /** Returns the assigned shards that have been calm for long enough, and stops tracking them. */
  #takeCalmShards(shards: readonly Shard[], now: number): ReadonlySet<number> {
    const due = new Set<number>();
    for (const shard of shards) {
      const since = this.#calmSince.get(shard.group) ?? now;
      this.#calmSince.delete(shard.group);
      if (!this.#isCalm(shard)) continue;
      const isDue = now - since >= GATHER_AFTER_REPORTS * this.#reportIntervalMs;
      if (isDue && due.size < CHANGES_PER_UPDATE_MAX) due.add(shard.group);
      else this.#calmSince.set(shard.group, since);
    }
    return due;
  }

  #isCalm(shard: Shard): boolean {
    const assignment = this.#overrides.leadersByLoad.get(shard.group);
    if (assignment === undefined) return false;
    if (this.#rateOf(shard) >= CALM_RATE_FACTOR * assignment.opsPerSecond) return false;
    // The assigned node need not have headroom: if its saturation lowered the rate, the leader should leave it anyway.
    return shard.nodes.every((node) => node === assignment.node || this.#hasHeadroom(node));
  }

  #hasHeadroom(node: number, reports = SPREAD_AFTER_REPORTS): boolean {
    return this.#hasStayed(node, (percent) => percent <= HEADROOM_PERCENT, reports);
  }

  /** Returns whether the node's utilization has met `condition` in each of its last `reports` reports. */
  #hasStayed(node: number, condition: (percent: number) => boolean, reports = SPREAD_AFTER_REPORTS): boolean {
    const percents = this.#loads.get(node)?.percents.slice(0, reports);
    return percents?.length === reports && percents.every(condition);
  }

  /** Returns the latest utilization. A node without a recent report counts as fully utilized. */
  #percentOf(node: number): number {
    return this.#loads.get(node)?.percents[0] ?? 100;
  }

  #rateOf({ group, leader }: Shard): number {
    return leader === undefined ? 0 : (this.#loads.get(leader)?.rates.get(group) ?? 0);
  }

  #dropStaleLoads(now: number): void {
    for (const [node, { reportedAt }] of this.#loads)
      if (now - reportedAt > STALE_AFTER_REPORTS * this.#reportIntervalMs) this.#loads.delete(node);
  }
}
