// The doctor's report on groups that cannot recover by themselves, because of the condition of their replicas.
// docs/internals/replica-safety.md lists those conditions.
import { formatIdList } from '../base/format.js';
import type { NodeStatus, ReplicaFault } from '../proto/status.js';
import { type Finding, idsOf } from './finding.js';
import { type GroupHealth, isParticipating } from './group-health.js';

type Cause = ReplicaFault['cause'];

/** A replica with one of these faults does not vote until the group has a quorum without it. */
const NEEDS_QUORUM: readonly Cause[] = ['refused'];
/** A node creates its replica once these causes have ended, which needs no quorum of the group. */
const TEMPORARY: readonly Cause[] = ['notCreated', 'retained'];
const WITHOUT_DATA: readonly Cause[] = ['noData', ...NEEDS_QUORUM, ...TEMPORARY];

const RECOVERY_ADVICE =
  'restore a backup, or stop the nodes and run `eraft recover --dry-run` on their data directories.';

function nodesWith(causes: readonly Cause[], shard: number, nodes: readonly NodeStatus[]): number[] {
  const isAffected = ({ replicaFaults = [] }: NodeStatus) =>
    replicaFaults.some((fault) => fault.shard === shard && causes.includes(fault.cause));
  return idsOf(nodes.filter(isAffected));
}

/** Returns the finding for a leaderless group in which too few of the running voters take part in elections. */
export function nonVotingFinding(group: GroupHealth, nodes: readonly NodeStatus[]): Finding | undefined {
  const { id, nodes: voters, missing } = group;
  const running = nodes.filter((node) => voters.includes(node.id) && !missing.includes(node.id));
  const withLoss = nodesWith(NEEDS_QUORUM, id, running);
  const waiting = nodesWith(TEMPORARY, id, running);
  const preventQuorum = (count: number): boolean => 2 * count >= voters.length;
  if (!preventQuorum(missing.length + withLoss.length + waiting.length)) return lostDuringMoveFinding(group, nodes);
  const explanations = [
    withLoss.length > 0 &&
      `votes and acknowledged writes may be missing on ${formatIdList('node', withLoss)}, usually after a data directory was replaced by an older copy.`,
    waiting.length > 0 &&
      `on ${formatIdList('node', waiting)}, the replica is created only once the shard from which it was split has caught up or been rebuilt, and an earlier replica has been deleted.`,
  ];
  return {
    code: 'replicas-not-voting',
    severity: 'critical',
    summary: `shard ${id} has no quorum, because it has no vote from ${formatIdList('node', [...withLoss, ...waiting])}`,
    explanation: explanations.filter(Boolean).join(' Also, '),
    remedy: preventQuorum(withLoss.length)
      ? `The shard cannot recover by itself, so ${RECOVERY_ADVICE}`
      : `${startAdvice(missing)}Resolve the other findings, such as damaged stores and full disks. If neither is possible, ${RECOVERY_ADVICE}`,
  };
}

/**
 * Returns the finding for a leaderless group that is moving and has a non-voting member. Elections may already use an
 * uncommitted joint configuration that the status does not show, so learners count as possible voters.
 */
function lostDuringMoveFinding({ id, nodes: voters, learners }: GroupHealth, nodes: readonly NodeStatus[]) {
  const absent = idsOf(nodes.filter((node) => !isParticipating(node)));
  const withLoss = [...nodesWith(NEEDS_QUORUM, id, nodes), ...absent].filter((node) =>
    [...voters, ...learners].includes(node),
  );
  if (learners.length === 0 || withLoss.length === 0) return undefined;
  return {
    code: 'replicas-not-voting',
    severity: 'critical',
    summary: `shard ${id} has no leader, and no vote from ${formatIdList('node', withLoss)}`,
    explanation: 'a shard that is moving needs a majority of both its old and its new nodes.',
    remedy: `Start any nodes that are down, and keep their data directories. If the shard still has no leader, ${RECOVERY_ADVICE}`,
  } satisfies Finding;
}

/**
 * Returns the finding for moves to a node that keeps a retained replica. Its keys may belong to a shard that has no
 * intact, running replica to confirm a copy, and the node creates no replica for keys that it still has.
 */
export function blockedMoveFinding(shards: readonly GroupHealth[], nodes: readonly NodeStatus[]): Finding | undefined {
  const isTarget = (id: number) => shards.some(({ learners }) => learners.includes(id));
  const blocked = nodes.filter(
    ({ id, replicaFaults = [] }) => isTarget(id) && replicaFaults.some(({ cause }) => cause === 'retained'),
  );
  if (blocked.length === 0) return undefined;
  // Learners do not count, because the status does not show whether a learner has created its replica.
  const stopped = shards.filter(({ id, nodes: voters, missing }) => {
    const withoutData = nodesWith(WITHOUT_DATA, id, nodes);
    return voters.every((voter) => missing.includes(voter) || withoutData.includes(voter));
  });
  if (stopped.length === 0) return undefined;
  const down = [...new Set(stopped.flatMap(({ missing }) => missing))];
  const stoppedShards = formatIdList('shard', idsOf(stopped));
  return {
    code: 'shards-moving',
    severity: 'warning',
    summary: `moves to ${formatIdList('node', idsOf(blocked))} may be waiting for ${stoppedShards}`,
    explanation: `an older copy of the keys must be deleted first, but it may be the last copy of ${stoppedShards}.`,
    remedy: `${startAdvice(down)}Resolve the other findings for ${stoppedShards}, or choose other nodes with \`eraft shard move\`. If neither is possible, ${RECOVERY_ADVICE}`,
  };
}

/** Returns the finding for a group of which no running member has intact data. */
export function noIntactReplicaFinding(group: GroupHealth, nodes: readonly NodeStatus[]): Finding | undefined {
  const members = [...group.nodes, ...group.learners];
  const running = idsOf(nodes.filter((node) => members.includes(node.id) && isParticipating(node)));
  const withoutData = nodesWith(WITHOUT_DATA, group.id, nodes);
  if (running.length === 0 || !running.every((id) => withoutData.includes(id))) return undefined;
  const stopped = nodesWith(['retained'], group.id, nodes);
  const down = members.filter((id) => !running.includes(id));
  const isReadableOn = ({ id, damage }: NodeStatus): boolean =>
    running.includes(id) && damage?.store?.ranges.every(({ shard }) => shard !== group.id) === true;
  const move = nodes.some(isReadableOn)
    ? `If only other shards turn out to have damaged keys, copy this one to intact nodes with \`eraft shard move\`. `
    : '';
  const recovery =
    stopped.length > 0
      ? `, or run \`eraft recover --dry-run\` on ${formatIdList('node', stopped)} to see what is left`
      : '';
  return {
    code: 'no-intact-replica',
    severity: 'critical',
    summary: `shard ${group.id} has no intact replica that is running`,
    explanation: `until there is one, the nodes of this shard cannot rebuild their stores, and no replica of it is deleted.${stopped.length > 0 ? ` The data of a stopped replica is kept on ${formatIdList('node', stopped)}.` : ''}`,
    remedy: `${startAdvice(down)}${move}Delete nothing. If no other node has the data, restore a backup${recovery}.`,
  };
}

function startAdvice(nodes: readonly number[]): string {
  return nodes.length > 0 ? `Start ${formatIdList('node', nodes)}. ` : '';
}
