// Observes which phases of long operations are in progress, and on which nodes.
import type { Replica } from '../../../ts/multiraft/replica.js';
import { META_GROUP } from '../../../ts/proto/frame.js';
import { confStateOf, type GroupConf, isDecommissioning } from '../../../ts/proto/group-conf.js';
import { nodeOf } from '../../../ts/proto/replica-ids.js';
import type { GroupChecker } from '../group-checker.js';
import type { SimulatedNode } from '../node.js';
import type { ShardCopies } from '../shard-copies.js';
import type { TrackedReplica } from '../tracked-replica.js';
import type { Phase } from './names.js';

/** One operation in one of its phases. */
export interface ActivePhase {
  readonly phase: Phase;
  /** Distinguishes concurrent operations of one kind, and is the same in all phases of an operation. */
  readonly subject: string;
  /** The nodes that do the work. */
  readonly nodes: readonly SimulatedNode[];
  /** Undefined if the operation concerns whole nodes. */
  readonly group?: number;
}

export interface PhaseSources {
  readonly nodes: readonly SimulatedNode[];
  readonly groups: readonly GroupChecker[];
  readonly copies: ShardCopies;
  readonly requestedCountOf: (group: number) => number | undefined;
  readonly isBackupRunning: boolean;
}

export function observePhases(sources: PhaseSources): ActivePhase[] {
  const { nodes, groups, isBackupRunning } = sources;
  const active = [...nodes.flatMap(phasesOfNode), ...groups.flatMap((group) => [...phasesOfGroup(group, sources)])];
  if (isBackupRunning) active.push({ phase: 'backup/downloading', subject: 'cluster', nodes });
  return active;
}

function phasesOfNode(node: SimulatedNode): ActivePhase[] {
  const { phase } = node.storeCondition;
  const isRebuilding = phase === 'confirming' || phase === 'discarding' || phase === 'rebuilding';
  if (!isRebuilding || node.hasLostLog) return [];
  return [{ phase: `rebuild/${phase}`, subject: `node ${node.id}`, nodes: [node] }];
}

function* phasesOfGroup(checker: GroupChecker, sources: PhaseSources): Iterable<ActivePhase> {
  const { group, leader } = checker;
  const conf = sources.copies.confOf(checker);
  if (conf === undefined) return;
  const members = sources.copies.membersOf(checker);
  const active = (phase: Phase, nodes: readonly SimulatedNode[]) => ({
    phase,
    subject: `group ${group}`,
    nodes,
    group,
  });
  yield* snapshotPhases(checker);
  if (leader !== undefined && hasUnappliedSplit(leader)) yield active('split/committing', members);
  if (leader !== undefined && holdsLocks(leader)) yield active('transaction/locked', [leader.node]);
  if (group === META_GROUP) {
    yield* removalPhases(checker, conf, members);
    if (leader !== undefined) yield* deadNodePhases(leader.node, members, sources);
    return;
  }
  const lacking = members.filter(({ tracker }) => tracker.find(group) === undefined);
  if (conf.isInherited && (lacking.length > 0 || checker.committed.length === checker.origin?.index))
    yield { ...active('split/creating-replicas', members), subject: `group ${checker.origin?.parent}` };
  const move = movePhase(conf, leader?.runningReplica ?? undefined);
  if (move !== undefined) yield active(move, members);
  const count = sources.requestedCountOf(group);
  if (count !== undefined && count !== confStateOf(conf).voters.length) yield active('replica-count/changing', members);
}

/** The replacement of a node that has lost its log lasts from that loss until the node is no longer a member. */
function* removalPhases(metaGroup: GroupChecker, conf: GroupConf, members: SimulatedNode[]): Iterable<ActivePhase> {
  const others = members.filter(({ hasLostLog }) => !hasLostLog);
  for (const node of others.filter(({ id }) => isDecommissioning(conf, id)))
    yield { phase: 'decommission/draining', subject: `node ${node.id}`, nodes: [node] };
  // Unlike `members`, the group's replicas include those of discarded nodes.
  for (const { id } of metaGroup.replicas.filter(({ id, node }) => node.hasLostLog && conf.members.has(id))) {
    const phase = isDecommissioning(conf, id) ? 'replacement/draining' : 'replacement/stopped';
    yield { phase, subject: `node ${id}`, nodes: others };
  }
}

/** A node is dead once the meta group's leader has not reached it for `replaceAfterMs`. Its shards then wait to move. */
function* deadNodePhases(
  { multiRaft, endpoint, limits, id: leader }: SimulatedNode,
  members: readonly SimulatedNode[],
  { groups, copies }: PhaseSources,
): Iterable<ActivePhase> {
  const isDead = ({ id }: SimulatedNode): boolean =>
    id !== leader &&
    endpoint?.connected(id) === false &&
    (multiRaft?.cluster.disconnectedFor(id).ms ?? 0) >= limits.replaceAfterMs;
  for (const dead of members.filter(isDead))
    for (const shard of groups) {
      const { group } = shard;
      const [conf, nodes] = [copies.confOf(shard), copies.membersOf(shard)];
      if (group === META_GROUP || conf === undefined || !nodes.includes(dead)) continue;
      const isMoving = movePhase(conf, shard.leader?.runningReplica ?? undefined) !== undefined;
      const phase = isMoving ? 'dead-node/moving' : 'dead-node/waiting';
      yield { phase, subject: `group ${group} on node ${dead.id}`, nodes, group };
    }
}

function movePhase(conf: GroupConf, leader: Replica | undefined): Phase | undefined {
  const { outgoing, learners } = leader?.latestConf ?? confStateOf(conf);
  if (outgoing.length > 0) return 'move/joint';
  return learners.length > 0 ? 'move/adding-learners' : undefined;
}

function* snapshotPhases({ group, replicas }: GroupChecker): Iterable<ActivePhase> {
  for (const { node, runningReplica, id } of replicas) {
    if (runningReplica === null || !node.running) continue;
    const { isInstallingSnapshot, snapshotProgress } = runningReplica;
    if (!isInstallingSnapshot && snapshotProgress === undefined) continue;
    const phase = isInstallingSnapshot ? 'snapshot/installing' : 'snapshot/sending';
    const leaders = replicas.filter((other) => other.node.id === nodeOf(runningReplica.leader) && other.id !== id);
    yield { phase, subject: `replica ${id} of ${group}`, nodes: [node, ...leaders.map(({ node }) => node)], group };
  }
}

function hasUnappliedSplit({ image, runningReplica }: TrackedReplica): boolean {
  const applied = runningReplica?.appliedIndex ?? 0;
  return applied > 0 && image.log.slice(applied).some(({ split }) => split !== undefined);
}

function holdsLocks({ node, group, runningReplica }: TrackedReplica): boolean {
  const isReadable = node.storeCondition.phase === 'intact' && runningReplica?.isEstablishedLeader === true;
  return isReadable && (node.storage?.stateMachine.transactionLocks(group).length ?? 0) > 0;
}
