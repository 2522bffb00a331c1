// The doctor's findings about Raft groups that still serve, but survive fewer failures than they could.
import { type FaultTolerance, faultToleranceOf } from '../base/fault-tolerance.js';
import { formatCount, formatIdList } from '../base/format.js';
import type { NodeStatus } from '../proto/status.js';
import { type Finding, idsOf } from './finding.js';
import type { GroupHealth } from './group-health.js';

/** @param shards - The groups other than the meta group. Empty before the first split. */
export function* checkRedundancy(
  nodes: readonly NodeStatus[],
  metaGroup: GroupHealth,
  shards: readonly GroupHealth[],
): Generator<Finding> {
  yield* checkMissingReplicas(shards.filter(({ state }) => state === 'degraded'));
  const labelsById = new Map(nodes.map(({ id, labels }) => [id, labels]));
  // The remaining findings concern the placement, so they assume that all nodes are up.
  const toleranceOf = (group: GroupHealth): FaultTolerance =>
    faultToleranceOf(group.nodes.map((id) => ({ ...labelsById.get(id), isUp: true })));
  const settled = shards.filter(({ state, learners }) => state !== 'down' && learners.length === 0);
  yield* checkReplicaCounts(metaGroup, settled);
  for (const label of ['machine', 'zone'] as const) {
    const isExposed = (group: GroupHealth): boolean => {
      const tolerance = toleranceOf(group);
      // A group that depends on one machine is reported only for that.
      return tolerance.nodes > 0 && !tolerance[label] && (label === 'machine' || tolerance.machine);
    };
    const exposed = settled.filter(isExposed);
    const subjects = [
      ...(isExposed(metaGroup) ? ['the cluster'] : []),
      ...(exposed.length > 0 ? [formatIdList('shard', idsOf(exposed))] : []),
    ];
    // A node without the label counts as a location of its own.
    const locationCount = new Set(nodes.map(({ id, labels }) => labels?.[label] ?? id)).size;
    if (subjects.length > 0) yield poorSpreadFinding(subjects.join(' and '), label, locationCount);
  }
}

/** Returns how many more of the group's nodes may fail. */
function spareNodes({ nodes }: GroupHealth, missing: readonly number[] = []): number {
  return faultToleranceOf(nodes.map((id) => ({ isUp: !missing.includes(id) }))).nodes;
}

function* checkMissingReplicas(degraded: readonly GroupHealth[]): Generator<Finding> {
  if (degraded.length === 0) return;
  const atRisk = degraded.filter((shard) => spareNodes(shard, shard.missing) === 0);
  const missing = [...new Set(degraded.flatMap((shard) => shard.missing))].sort((a, b) => a - b);
  yield {
    code: 'shards-degraded',
    severity: 'warning',
    summary:
      atRisk.length > 0
        ? `one more failure can stop ${formatIdList('shard', idsOf(atRisk))}`
        : `fault tolerance is reduced for ${formatIdList('shard', idsOf(degraded))}`,
    explanation: `the replicas of ${formatCount(degraded.length, 'shard')} on ${formatIdList('node', missing)} are not participating, and a shard needs a majority of its own nodes.`,
    remedy: `Bring back ${formatIdList('node', missing)}, and stop no other node until then. After \`--replace-after-ms\`, the replicas of an unreachable node move to other nodes, if there are enough.`,
  };
}

function* checkReplicaCounts(metaGroup: GroupHealth, shards: readonly GroupHealth[]): Generator<Finding> {
  const weaker = shards.filter((shard) => spareNodes(shard) < spareNodes(metaGroup));
  if (weaker.length === 0) return;
  const unprotected = weaker.filter((shard) => spareNodes(shard) === 0);
  const reported = unprotected.length > 0 ? unprotected : weaker;
  const failures = Math.min(...reported.map((shard) => spareNodes(shard))) + 1;
  yield {
    code: 'few-replicas',
    severity: unprotected.length > 0 ? 'warning' : 'note',
    summary: `the failure of ${formatCount(failures, 'node')} can stop ${formatIdList('shard', idsOf(reported))}`,
    explanation: `the ${metaGroup.nodes.length} voting nodes survive ${formatCount(spareNodes(metaGroup), 'failure')}, but a shard needs a majority of its own nodes.`,
    remedy:
      'For more fault tolerance, raise the count with `eraft cluster set replicas`, and run `eraft shard release` for a shard that is pinned to fewer nodes.',
  };
}

function poorSpreadFinding(subject: string, label: 'machine' | 'zone', locationCount: number): Finding {
  // With fewer than three locations, one of them always has at least half of the votes.
  const isAvoidable = locationCount >= 3;
  return {
    code: 'poor-spread',
    severity: isAvoidable ? 'warning' : 'note',
    summary: `the loss of one ${label} can stop ${subject}`,
    explanation: `too many of the voting replicas have the same ${label} label.`,
    remedy: isAvoidable
      ? 'Votes and replicas are spread automatically over healthy nodes. If this persists, check for pinned shards (`eraft shard list`) and `vote=never` labels.'
      : `To survive the loss of a ${label}, run nodes in at least three.`,
  };
}
