// Rejects an operator's change that would leave a shard with less fault tolerance. The planner (plan.ts) predicts the
// shard's nodes with and without the change, so the check needs no rules of its own for each kind of change.
import { EraftError } from '../base/errors.js';
import { describeToleranceLoss, faultToleranceOf, toleranceLossError } from '../base/fault-tolerance.js';
import { formatCount } from '../base/format.js';
import { planPlacement } from './plan.js';
import type { PlanInput, PlanNode } from './plan-input.js';

/**
 * Compares the placement for `before` with that for `before` with `changes`. A shard loses fault tolerance if it would
 * be worse off than it is now, and also worse off than an earlier change is about to leave it.
 *
 * @throws {@link EraftError} `ERAFT_NEEDS_FORCE`, or `ERAFT_BAD_REQUEST` if a shard would lose its quorum.
 */
export function assertToleranceKept(before: PlanInput, changes: Partial<PlanInput>): void {
  const plan = ({ nodes, shards, replicationFactor }: PlanInput) =>
    planPlacement(nodes, shards, replicationFactor).placements;
  const [withoutChange, withChange] = [plan(before), plan({ ...before, ...changes })];
  const nodeById = new Map(before.nodes.map((node) => [node.id, node]));
  const losses = before.shards.flatMap(({ group, nodes: current }) => {
    // A new replica becomes a voter only after its node has received the data, so that node will be up.
    const isUp = (id: number): boolean => !current.includes(id) || nodeById.get(id)?.isUnreachable !== true;
    const toleranceOf = (ids = current) => faultToleranceOf(ids.map((id) => ({ ...nodeById.get(id), isUp: isUp(id) })));
    const after = toleranceOf(withChange.get(group));
    const loss =
      describeToleranceLoss(toleranceOf(), after) &&
      describeToleranceLoss(toleranceOf(withoutChange.get(group)), after);
    if (loss === undefined) return [];
    return [
      { text: `shard ${group} ${loss}`, after, down: (withChange.get(group) ?? current).filter((id) => !isUp(id)) },
    ];
  });
  // A negative tolerance means that the shard would have no quorum.
  const worst = losses.find(({ after }) => after.nodes < 0) ?? losses[0];
  if (worst === undefined) return;
  const others =
    losses.length > 1 ? `, and ${formatCount(losses.length - 1, 'other shard')} would lose fault tolerance too` : '';
  throw toleranceLossError(`${worst.text}${others}`, worst.after, worst.down);
}

/**
 * Checks a move of the only shard of `before` to `targets`. All nodes count as usable, because the pin remains and
 * takes effect once the targets have recovered.
 */
export function assertMoveKeepsTolerance(before: PlanInput, targets: readonly number[]): void {
  assertToleranceKept(before, {
    nodes: before.nodes.map((node) => ({ ...node, isHealthy: true, remainsInCluster: true })),
    shards: before.shards.map((shard) => ({ ...shard, pinned: targets })),
  });
}

/** Checks the return of the shards of `before` to automatic placement. */
export function assertUnpinningKeepsTolerance(before: PlanInput): void {
  assertToleranceKept(before, { shards: before.shards.map((shard) => ({ ...shard, pinned: null })) });
}

/** Checks the removal of a node, which also ends the pins that name it. */
export function assertRemovalKeepsTolerance(before: PlanInput, id: number): void {
  assertToleranceKept(before, {
    nodes: before.nodes.map((node) => (node.id === id ? { ...node, remainsInCluster: false } : node)),
    shards: before.shards.map((shard) => (shard.pinned?.includes(id) ? { ...shard, pinned: null } : shard)),
  });
}

/**
 * Checks the unforced removals again, because other nodes may have failed since they were accepted. Returns the nodes
 * to plan with, in which a node that is needed keeps its replicas, and the reason for each such node.
 */
export function pauseUnsafeDrains(input: PlanInput): { nodes: readonly PlanNode[]; reasons: Map<number, string> } {
  let { nodes } = input;
  const reasons = new Map<number, string>();
  for (const { id } of input.nodes.filter(({ drainsOnlyIfSafe }) => drainsOnlyIfSafe)) {
    const paused = nodes.map((node) => (node.id === id ? { ...node, remainsInCluster: true } : node));
    try {
      assertRemovalKeepsTolerance({ ...input, nodes: paused }, id);
    } catch (error) {
      if (!EraftError.is(error)) throw error;
      nodes = paused;
      reasons.set(id, error.message);
    }
  }
  return { nodes, reasons };
}
