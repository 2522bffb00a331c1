// The doctor's report on the consistency checks.
import { formatCount, formatDuration, formatIdList } from '../base/format.js';
import type { ConsistencyStatus, Mismatch } from '../proto/status.js';
import { damageFindings } from './damage.js';
import type { Check, Finding } from './finding.js';

/** A faulty node can make every shard diverge. Only this many are reported individually. */
const MISMATCHES_LISTED_MAX = 16;

export const checkConsistency: Check = function* ({
  status: { consistency, clusterId },
  reachableNodes,
  nodesWithVitals,
}) {
  for (const { id, damage } of reachableNodes) if (damage !== undefined) yield* damageFindings(id, damage);
  if (consistency === undefined || clusterId === null) return undefined;
  const { mismatches, ageMs, intervalMs } = consistency;
  yield* mismatchFindings(consistency);
  // A cluster that was never checked is at least as old as its longest-running process.
  const uncheckedMs = ageMs ?? Math.max(0, ...nodesWithVitals.map(({ vitals }) => vitals.uptimeMs));
  if (intervalMs > 0 && uncheckedMs > intervalMs) {
    yield {
      code: 'check-overdue',
      severity: 'warning',
      summary: `no consistency check has completed for ${formatDuration(uncheckedMs)}`,
      explanation: `all replicas should be compared every ${formatDuration(intervalMs)}. A check is complete only if every replica takes part.`,
      remedy: 'Run `eraft check`. It names the replicas that cannot be compared: start their nodes, or remove them.',
    };
  }
  const lastCheck = formatLastCheck(consistency);
  return mismatches.length === 0
    ? lastCheck
    : `replicas differ in ${formatCount(mismatches.length, 'shard')}; ${lastCheck}`;
};

export function formatLastCheck({ ageMs, intervalMs }: ConsistencyStatus): string {
  const lastCheck = ageMs === null ? 'no complete check yet' : `last complete check ${formatDuration(ageMs)} ago`;
  return intervalMs === 0 ? `${lastCheck}; background checks are disabled` : lastCheck;
}

export function mismatchFindings({ mismatches }: ConsistencyStatus): Finding[] {
  return mismatches
    .slice(0, MISMATCHES_LISTED_MAX)
    .flatMap((mismatch) => [
      ...(mismatch.isDisputed ? [disputedFinding(mismatch)] : []),
      ...(mismatch.diverged.length > 0 ? [divergedFinding(mismatch)] : []),
    ]);
}

function divergedFinding({ shard, diverged, isDisputed }: Mismatch): Finding {
  const commands = diverged.map((node) => `\`eraft shard rebuild ${shard} ${node}\``).join(' and ');
  return {
    code: 'replica-diverged',
    severity: 'critical',
    summary: `shard ${shard} has diverged on ${formatIdList('node', diverged)}`,
    explanation:
      'the data there differs from that of a quorum. A diverged replica still votes, but serves no requests and cannot replace a failed node. It may have returned wrong results before the check.',
    remedy: `${isDisputed ? 'Resolve the dispute first. ' : ''}Check the memory and the disk of ${formatIdList('node', diverged)}, then run ${commands}. The old data is kept in a file.`,
  };
}

function disputedFinding({ shard }: Mismatch): Finding {
  return {
    code: 'replicas-disputed',
    severity: 'critical',
    summary: `the replicas of shard ${shard} differ, and no quorum agrees`,
    explanation: 'it is unknown which data is right, so the replicas keep serving. Results may depend on the leader.',
    remedy: `Start any nodes that are down, and run \`eraft check\`. If there is still no quorum, make the node that you trust the leader, replace lost nodes, and run \`eraft shard rebuild ${shard} NODE --from LEADER\` for the others.`,
  };
}
