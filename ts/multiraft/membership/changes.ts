// Turns requested membership changes into configurations for the leader to propose. `place` and `drop` move the
// replicas of a shard, `verdict` and `rebuild` apply to any group, and all other changes to the meta group. The
// `apply…` functions only compute a configuration, and change nothing.
//
// A member's `directoryId` is null for a node that has never run, and for all members of a shard.

import { isDeepStrictEqual } from 'node:util';
import { EraftError } from '../../base/errors.js';
import { describeToleranceLoss, faultToleranceOf, toleranceLossError } from '../../base/fault-tolerance.js';
import { checkBuildSupportsLevel } from '../../base/feature-level.js';
import { formatBytes, formatIdList } from '../../base/format.js';
import { type Labels, mayVote } from '../../base/labels.js';
import { chooseNewVoters, type MemberStep } from '../../placement/voters.js';
import { NO_VERDICT, type Verdict } from '../../proto/consistency.js';
import { changedBackupSetting } from '../../proto/continuous-backup.js';
import { type CostBudgets, DEFAULT_COST_BUDGETS, pickCostBudgets } from '../../proto/cost-budgets.js';
import { type GroupConf, isDecommissioning, isDiverged, isRemoved, type Member, ROLE } from '../../proto/group-conf.js';
import { MEMBERS_MAX } from '../../proto/limits.js';
import type { MembershipChange } from '../../proto/members.js';
import { areSameNodes, type Forceable } from '../../proto/placement.js';
import { makeReplicaId, nodeOf, ordinalOf } from '../../proto/replica-ids.js';
import { pickSplitLimits, type SplitLimits } from '../../proto/splitting.js';
import type { ReplicaId } from '../../raft/messages.js';
import { replicaOnNode } from '../shards/shard-members.js';

/** A membership change of a shard: move its replicas to exactly these nodes, or drop one replica. */
export type PlacementChange =
  | { readonly type: 'place'; readonly nodes: readonly number[] }
  | { readonly type: 'drop'; readonly replica: ReplicaId };

/** A join request. `hostsShards` returns whether a node has any shard replica. */
type JoinChange = Extract<MembershipChange, { type: 'join' }> & { readonly hostsShards: (node: number) => boolean };

/** Records the result of a consistency check, in any group. */
type VerdictChange = { readonly type: 'verdict'; readonly verdict: Verdict };

/** Records that a rebuild of a replica was requested or has ended, in any group. */
type RebuildChange = { readonly type: 'rebuild'; readonly replica: ReplicaId; readonly rebuild: Member['rebuild'] };

export type Removal = Extract<MembershipChange, { type: 'remove' | 'replace' }>;

/** Accepts an operator's removal: makes it at once if that is possible, and stores it otherwise. */
interface DecommissionChange {
  readonly type: 'decommission';
  readonly removal: Removal;
  readonly hostsShards: () => boolean;
  /** Throws if the shards forbid the removal. Returns false if that is not known yet. */
  readonly checkShards: () => boolean;
}

export type RequestedChange =
  | DecommissionChange
  | RebuildChange
  | Exclude<MembershipChange, { type: 'join' }>
  | JoinChange
  | PlacementChange
  | MemberStep
  | VerdictChange;

/** The leader's view of the members. */
export interface MemberView {
  /** Always true for the leader itself. */
  isConnected(id: ReplicaId): boolean;
  /** Returns whether the member has all or nearly all of the leader's log. */
  isCaughtUp(id: ReplicaId): boolean;
  /** Returns whether the member reports damaged or missing data. Its log may still be caught up. */
  isDamaged?(id: ReplicaId): boolean;
  /** Returns the labels of the member's node. Empty if that node has not connected to this process yet. */
  labelsOf(id: ReplicaId): Labels;
}

/**
 * Returns the next configuration on the way to `change`. Returns `conf` itself if it already satisfies the change, and
 * null if the change has to wait.
 *
 * @throws EraftError `ERAFT_BAD_REQUEST` if the change is invalid, `ERAFT_VERSION` if the joining node's version is
 *   incompatible, `ERAFT_NEEDS_FORCE` if it would reduce fault tolerance, or `ERAFT_UNAVAILABLE` if it is not possible
 *   now. A join also fails with `ERAFT_IDENTITY_MISMATCH` if the node was removed after an earlier attempt, and with
 *   `ERAFT_TLS` if its certificate names an id that is already used.
 */
export function applyChange(conf: GroupConf, change: RequestedChange, view: MemberView): GroupConf | null {
  switch (change.type) {
    case 'join':
      return applyJoin(conf, change, view);
    case 'remove':
    case 'replace':
      return checkTolerance(conf, applyRemoval(conf, change, view), change, view);
    case 'decommission':
      return applyDecommission(conf, change, view);
    case 'cancelRemoval':
      return applyCancelRemoval(conf, change.id);
    case 'rebuild':
      return withMemberField(conf, change.replica, 'rebuild', change.rebuild);
    case 'moveVote':
      return applyVoteMove(conf, change.from, change.to, view);
    case 'voters':
      return conf.voters === change.count ? conf : { ...conf, voters: change.count };
    case 'readLease':
      return conf.readLeaseMs === change.ms ? conf : { ...conf, readLeaseMs: change.ms };
    case 'backup': {
      const backup = change.setting && changedBackupSetting(conf.backup, change.setting);
      return isDeepStrictEqual(conf.backup, backup) ? conf : { ...conf, backup };
    }
    case 'costBudgets':
      return applyCostBudgets(conf, pickCostBudgets(change));
    case 'limits':
      return applySplitLimits(conf, change);
    case 'place':
      return applyPlacement(conf, change.nodes, view);
    case 'drop':
      return applyDrop(conf, change.replica);
    case 'verdict':
      return isDeepStrictEqual(conf.verdict ?? NO_VERDICT, change.verdict)
        ? conf
        : { ...conf, verdict: change.verdict };
  }
}

function applyCostBudgets(conf: GroupConf, change: Partial<CostBudgets>): GroupConf {
  const costBudgets = { ...conf.costBudgets, ...change };
  const { unrestricted = DEFAULT_COST_BUDGETS.unrestricted } = costBudgets;
  if (change.restricted !== undefined && change.restricted > unrestricted)
    throw new EraftError(
      'ERAFT_BAD_REQUEST',
      `the cost budget of restricted users cannot exceed that of administrators, ${formatBytes(unrestricted)}. Raise that first`,
    );
  return isDeepStrictEqual(conf.costBudgets ?? {}, costBudgets) ? conf : { ...conf, costBudgets };
}

/** Returns `next`. Throws if its voters have no quorum, or survive fewer failures and the change is not forced. */
function checkTolerance(
  conf: GroupConf,
  next: GroupConf | null,
  { force }: Forceable,
  view: MemberView,
): GroupConf | null {
  if (next === null || next === conf) return next;
  const toleranceOf = (of: GroupConf) =>
    faultToleranceOf(
      membersWithRole(of, ROLE.voter).map((id) => ({ ...view.labelsOf(id), isUp: view.isConnected(id) })),
    );
  const voters = membersWithRole(next, ROLE.voter);
  const after = toleranceOf(next);
  const loss = describeToleranceLoss(toleranceOf(conf), after);
  if (loss === undefined || (force === true && after.nodes >= 0)) return next;
  const down = voters.filter((id) => !view.isConnected(id));
  throw toleranceLossError(`with the voters ${voters.join(', ')}, the cluster ${loss}`, after, down);
}

/** Refuses a configuration whose voters have all diverged. It would discard the right data, and serve nothing. */
export function assertKeepsUndivergedVoter(conf: GroupConf): void {
  const voters = membersWithRole(conf, ROLE.voter);
  if (voters.length === 0 || !voters.every((id) => isDiverged(conf, id))) return;
  throw new EraftError(
    'ERAFT_BAD_REQUEST',
    `nothing was changed, because only diverged replicas would vote (node ${voters.map(nodeOf).join(', ')}). Run eraft doctor, and rebuild them first`,
  );
}

/** Refuses a change that `RemovalGuard` would hold back until a damaged member is rebuilt, to tell the requester why. */
export function assertNeedsNoDamagedMember(conf: GroupConf, next: GroupConf, view: MemberView): void {
  const remaining = [...next.members.keys()];
  const damaged = remaining.filter((id) => view.isDamaged?.(id));
  if (damaged.length === 0) return;
  const usable = remaining.filter((id) => view.isConnected(id) && !damaged.includes(id));
  const voters = membersWithRole(next, ROLE.voter);
  const keepsQuorum =
    areSameNodes(voters, membersWithRole(conf, ROLE.voter)) ||
    2 * voters.filter((id) => usable.includes(id)).length > voters.length;
  const keepsCopy =
    [...conf.members.keys()].every((id) => next.members.has(id)) || usable.some((id) => !isDiverged(conf, id));
  if (keepsQuorum && keepsCopy) return;
  throw new EraftError(
    'ERAFT_BAD_REQUEST',
    `the members cannot change now, because too few intact replicas would be available, with damaged data on ${formatIdList('node', damaged.map(nodeOf))}. Run eraft doctor, and wait for the rebuild`,
  );
}

/** Promotes caught-up learners if the group has too few voters. A promotion always leaves an odd number of voters. */
export function promoteLearners(conf: GroupConf, view: MemberView): GroupConf {
  const voters = membersWithRole(conf, ROLE.voter);
  const learners = promotableLearners(conf, view).filter((id) => hasIntactData(conf, id, view));
  const maxVoters = Math.min(conf.voters, voters.length + learners.length);
  const targetVoters = maxVoters % 2 === 1 ? maxVoters : maxVoters - 1;
  if (targetVoters <= voters.length) return conf;
  const promoted = chooseNewVoters(voters, learners, targetVoters - voters.length, view.labelsOf);
  return withChangedRoles(conf, new Map(promoted.map((id) => [id, ROLE.voter])));
}

function promotableLearners(conf: GroupConf, view: MemberView): ReplicaId[] {
  return membersWithRole(conf, ROLE.learner).filter(
    (id) => view.isCaughtUp(id) && mayVote(view.labelsOf(id)) && !isDecommissioning(conf, id),
  );
}

function hasIntactData(conf: GroupConf, id: ReplicaId, view: MemberView): boolean {
  return !isDiverged(conf, id) && !view.isDamaged?.(id);
}

/** Exchanges the roles of a voter and a learner. Does nothing if another change has altered either of them. */
function applyVoteMove(conf: GroupConf, from: ReplicaId, to: ReplicaId, view: MemberView): GroupConf | null {
  if (conf.members.get(from)?.role !== ROLE.voter || conf.members.get(to)?.role !== ROLE.learner) return conf;
  if (!view.isCaughtUp(to)) return null;
  return withChangedRoles(conf, new Map<ReplicaId, number>().set(from, ROLE.learner).set(to, ROLE.voter));
}

/**
 * Adds the new replicas as learners. Once all have caught up, a single change promotes them and removes the other
 * members.
 */
function applyPlacement(conf: GroupConf, nodes: readonly number[], view: MemberView): GroupConf | null {
  const replicaByNode = new Map(nodes.map((node) => [node, replicaOnNode(conf, node)]));
  const missing = nodes.filter((node) => replicaByNode.get(node) === 0);
  if (missing.length > 0) {
    const ordinal = ordinalOf(conf.nextId ?? 0);
    const learners = missing.map(
      (node) => [makeReplicaId(node, ordinal), { directoryId: null, role: ROLE.learner }] as const,
    );
    // With node id zero, `nextId` is the lowest id that has the next ordinal.
    return {
      ...conf,
      members: new Map<ReplicaId, Member>([...conf.members, ...learners]),
      nextId: makeReplicaId(0, ordinal + 1),
    };
  }
  const replicas = [...replicaByNode.values()];
  if (replicas.length === conf.members.size && replicas.every((id) => conf.members.get(id)?.role === ROLE.voter))
    return conf;
  const ready = replicas.every((id) => conf.members.get(id)?.role === ROLE.voter || view.isCaughtUp(id));
  // Existing voters may be down, perhaps permanently. The new configuration needs a connected quorum to commit
  // anything.
  const connectedCount = replicas.filter((id) => view.isConnected(id)).length;
  if (!ready || 2 * connectedCount <= replicas.length) return null;
  const members = replicas.map((id) => [id, { ...conf.members.get(id), directoryId: null, role: ROLE.voter }] as const);
  return { ...conf, members: new Map(members), voters: replicas.length };
}

/** Sets the size and load above which shards split automatically. */
function applySplitLimits(conf: GroupConf, requested: Partial<SplitLimits>): GroupConf {
  const { size, load } = conf.splitLimits ?? {};
  const splitLimits = { ...conf.splitLimits, ...pickSplitLimits(requested) };
  return splitLimits.size === size && splitLimits.load === load ? conf : { ...conf, splitLimits };
}

function applyDrop(conf: GroupConf, replica: ReplicaId): GroupConf {
  if (!conf.members.has(replica)) return conf;
  const members = new Map(conf.members);
  members.delete(replica);
  if (membersWithRole({ ...conf, members }, ROLE.voter).length > 0) return { ...conf, members };
  throw new EraftError('ERAFT_BAD_REQUEST', `cannot drop the replica on node ${nodeOf(replica)}: it is the only voter`);
}

function applyJoin(conf: GroupConf, joiningNode: JoinChange, view: MemberView): GroupConf {
  const { directoryId, address, isRetry = false } = joiningNode;
  const members = [...conf.members];
  // The node is already a member. (`joiningNode.id` is the node id in its TLS certificate, if there is one.)
  if (members.some(([id, member]) => member.directoryId === directoryId && id === (joiningNode.id ?? id))) return conf;
  // `isRetry` means that the node was given an id earlier. It is not a member now, so it has been removed since.
  if (isRetry) throw new EraftError('ERAFT_IDENTITY_MISMATCH', 'this node is no longer a member of the cluster');
  const problem = checkBuildSupportsLevel(conf.level, joiningNode);
  if (problem !== undefined) throw new EraftError('ERAFT_VERSION', problem);
  const neverStarted = members.find(([, member]) => member.directoryId === null);
  if (neverStarted !== undefined) {
    const reason = `node ${neverStarted[0]} of the initial cluster has never run. Start it, or remove it (eraft node remove ${neverStarted[0]})`;
    throw new EraftError('ERAFT_UNAVAILABLE', `no node can join yet: ${reason}`);
  }
  // If a disconnected learner has the same address, the joining node is that machine with a lost or unmounted disk, and
  // replaces the learner. A learner that has shards is kept, because it may return with their only copies.
  const isSuperseded = (id: ReplicaId, member: Member): boolean =>
    member.address === address && member.role === ROLE.learner && !view.isConnected(id) && !joiningNode.hostsShards(id);
  const kept = members.filter(([id, member]) => !isSuperseded(id, member));
  if (kept.length >= MEMBERS_MAX)
    throw new EraftError(
      'ERAFT_BAD_REQUEST',
      `the cluster already has the maximum of ${kept.length} members; remove one first`,
    );
  const id = Math.max(conf.nextId ?? 0, ...members.map(([memberId]) => memberId + 1));
  if (joiningNode.id !== undefined && joiningNode.id !== id) throw wrongJoinIdError(conf, joiningNode.id, id);
  const member: Member = { directoryId, role: ROLE.learner, address, isJoining: true };
  return { ...conf, members: new Map([...kept, [id, member]]), nextId: id + 1 };
}

/**
 * Returns the error for a joining node whose certificate does not name the next node id. If its id is too high, the
 * error is retryable, because the nodes with lower ids may be starting too.
 */
function wrongJoinIdError({ members }: GroupConf, requestedId: ReplicaId, nextId: ReplicaId): EraftError {
  const reason =
    requestedId > nextId
      ? `node ${nextId} must join first`
      : members.has(requestedId)
        ? 'that node is a member with a different data directory'
        : 'that node was removed';
  const message = `the certificate is for node ${requestedId}, but ${reason}. To join as the next node, run: eraft cert node ${nextId} HOST`;
  return new EraftError(requestedId > nextId ? 'ERAFT_UNAVAILABLE' : 'ERAFT_TLS', message);
}

/** @throws EraftError `ERAFT_BAD_REQUEST` if `id` never was a member. */
function isAlreadyRemoved(conf: GroupConf, id: ReplicaId): boolean {
  if (conf.members.has(id)) return false;
  if (isRemoved(conf, id)) return true;
  throw new EraftError('ERAFT_BAD_REQUEST', `node ${id} has never been a member of this cluster; nothing was changed`);
}

function applyDecommission(conf: GroupConf, change: DecommissionChange, view: MemberView): GroupConf | null {
  const { removal } = change;
  const { id, force: isForced = false } = removal;
  const replacement = removal.type === 'replace' ? removal.by : undefined;
  const stored = conf.members.get(id)?.decommission;
  if (stored !== undefined && stored.replacement === replacement && (stored.isForced || !isForced)) return conf;
  const removed = applyChange(conf, removal, view);
  if (removed === conf) return conf;
  const successors =
    replacement === undefined ? [...conf.members.keys()].filter((other) => other !== id) : [replacement];
  if (successors.every((other) => isDecommissioning(conf, other))) {
    const reason = `node ${successors[0]} is decommissioning too. To keep it, run: eraft node cancel-removal ${successors[0]}`;
    throw new EraftError('ERAFT_BAD_REQUEST', `nothing was changed, because ${reason}`);
  }
  if (removed !== null && !change.hostsShards()) return removed;
  return isForced || change.checkShards() ? withMemberField(conf, id, 'decommission', { replacement, isForced }) : null;
}

function applyCancelRemoval(conf: GroupConf, id: ReplicaId): GroupConf {
  if (!isAlreadyRemoved(conf, id)) return withMemberField(conf, id, 'decommission', undefined);
  const advice = 'It can return only as a new node: empty its data directory, and start it with --join';
  throw new EraftError('ERAFT_BAD_REQUEST', `node ${id} has already been removed. ${advice}`);
}

/**
 * Returns the change that completes the decommissioning of node `id`, if it is decommissioning. If its replacement is
 * leaving too, any node may take its place, but the operator has not accepted a loss of fault tolerance for that case.
 */
export function storedRemoval(conf: GroupConf, id: ReplicaId): Removal | undefined {
  const stored = conf.members.get(id)?.decommission;
  if (stored === undefined) return undefined;
  const { replacement: by, isForced: force } = stored;
  if (by === undefined) return { type: 'remove', id, force };
  const isStaying = conf.members.has(by) && !isDecommissioning(conf, by);
  return isStaying ? { type: 'replace', id, by, force } : { type: 'remove', id, force: false };
}

function applyRemoval(conf: GroupConf, removal: Removal, view: MemberView): GroupConf | null {
  const { id } = removal;
  const next = removal.type === 'remove' ? applyRemove(conf, id, view) : applyReplace(conf, id, removal.by, view);
  if (next !== null) assertKeepsUndivergedVoter(next);
  return next;
}

function applyRemove(conf: GroupConf, id: ReplicaId, view: MemberView): GroupConf | null {
  if (isAlreadyRemoved(conf, id)) return conf;
  const members = new Map(conf.members);
  members.delete(id);
  if (membersWithRole({ ...conf, members }, ROLE.voter).length > 0)
    return promoteLearners(withChangedMembers(conf, members), view);
  if (members.size === 0) {
    throw new EraftError('ERAFT_BAD_REQUEST', `cannot remove node ${id}: it is the only member`);
  }
  // The node is the only voter, and the others are learners. One that has caught up replaces it. If none of those is
  // intact, the callers refuse the change with the reason.
  const learners = promotableLearners(conf, view).filter((other) => other !== id);
  const replacement = learners.find((other) => hasIntactData(conf, other, view)) ?? learners[0];
  if (replacement === undefined) return null;
  return withMemberField(withChangedMembers(conf, members), replacement, 'role', ROLE.voter);
}

function applyReplace(conf: GroupConf, id: ReplicaId, replacementId: ReplicaId, view: MemberView): GroupConf | null {
  if (id === replacementId) throw new EraftError('ERAFT_BAD_REQUEST', `node ${id} cannot replace itself`);
  const replacement = conf.members.get(replacementId);
  if (replacement === undefined) {
    throw new EraftError(
      'ERAFT_BAD_REQUEST',
      `node ${replacementId} is not a member of this cluster; start it with --join first`,
    );
  }
  if (isAlreadyRemoved(conf, id)) return conf;
  const oldMember = conf.members.get(id);
  const isAccepted = oldMember?.decommission?.replacement === replacementId;
  const problem =
    view.isConnected(id) && !isAccepted ? checkReplaceArguments(conf, id, replacementId, view) : undefined;
  if (problem !== undefined) throw new EraftError('ERAFT_BAD_REQUEST', `nothing was changed, because node ${problem}`);
  if (oldMember?.role !== ROLE.voter || replacement.role === ROLE.voter) return applyRemove(conf, id, view);
  if (!mayVote(view.labelsOf(replacementId))) {
    const reason = `node ${replacementId} has the label vote=never. Choose another node, or restart it without the label`;
    throw new EraftError('ERAFT_BAD_REQUEST', `nothing was changed, because ${reason}`);
  }
  if (!view.isCaughtUp(replacementId)) return null;
  const members = new Map(conf.members).set(replacementId, { ...replacement, role: ROLE.voter });
  members.delete(id);
  return withChangedMembers(conf, members);
}

/**
 * Detects likely mistakes, such as swapped arguments, in a request to replace the running node `id`. Returns the
 * explanation, or undefined if the request is plausible. The roles do not show which node is the new one, because
 * a vote may have moved to it since it joined. The ids do, because they grow with each join.
 */
function checkReplaceArguments(
  conf: GroupConf,
  id: ReplicaId,
  replacementId: ReplicaId,
  view: MemberView,
): string | undefined {
  const isLearner = (member: ReplicaId): boolean => conf.members.get(member)?.role === ROLE.learner;
  const isReplacementNewer = replacementId > id;
  const removeAdvice = `To remove node ${id}, run: eraft node remove ${id}`;
  const advice = `If you meant to remove node ${replacementId}, name it first: eraft node replace ${replacementId} ${id}. ${removeAdvice}`;
  // A newer learner is plausible even if it is disconnected, because it may have just joined.
  if (isLearner(replacementId) && isReplacementNewer) return undefined;
  if (!view.isConnected(replacementId)) return `${id} is running and node ${replacementId} is not. ${advice}`;
  if (isLearner(id))
    return isReplacementNewer ? undefined : `${id} is a learner that joined after node ${replacementId}. ${advice}`;
  if (isLearner(replacementId)) return undefined;
  // The replacement may have taken over the vote of a third node, which can now take over the vote of `id`.
  const voterCount = (of: GroupConf | null): number => membersWithRole(of ?? conf, ROLE.voter).length;
  if (isReplacementNewer && voterCount(applyRemove(conf, id, view)) === voterCount(conf)) return undefined;
  return `${replacementId} is already a voter. ${removeAdvice}`;
}

/**
 * Returns `conf` with the given members, and sets `nextId`, which is absent until the first membership change.
 *
 * Throws if a remaining member has never run. Such a member could never start later: once the membership has changed, a
 * node with an empty data directory must join under a new id.
 */
function withChangedMembers(conf: GroupConf, members: ReadonlyMap<ReplicaId, Member>): GroupConf {
  const neverStarted = [...conf.members].filter(([, { directoryId }]) => directoryId === null).map(([id]) => id);
  const [remainingNeverStarted] = neverStarted.filter((id) => members.has(id));
  if (remainingNeverStarted !== undefined) {
    const explanation = `nodes ${neverStarted.join(' and ')} have never run, so none of them can be removed first`;
    const isRemovingNeverStarted = neverStarted.some((id) => !members.has(id));
    const reason = isRemovingNeverStarted
      ? `${explanation}: start all but one of them, at least briefly, and then remove them`
      : `node ${remainingNeverStarted} has never run: start it, or remove it first`;
    throw new EraftError('ERAFT_UNAVAILABLE', reason);
  }
  return { ...conf, members, nextId: Math.max(conf.nextId ?? 0, ...[...conf.members.keys()].map((id) => id + 1)) };
}

/** Returns `conf` itself if the field already has this value, or if `id` is not a member. */
function withMemberField<K extends keyof Member>(
  conf: GroupConf,
  id: ReplicaId,
  field: K,
  value: Member[K],
): GroupConf {
  const member = conf.members.get(id);
  if (member === undefined || isDeepStrictEqual(member[field], value)) return conf;
  return { ...conf, members: new Map(conf.members).set(id, { ...member, [field]: value }) };
}

function withChangedRoles(conf: GroupConf, roles: ReadonlyMap<ReplicaId, number>): GroupConf {
  const members = [...conf.members].map(
    ([id, member]) => [id, { ...member, role: roles.get(id) ?? member.role }] as const,
  );
  return { ...conf, members: new Map(members) };
}

export function membersWithRole({ members }: GroupConf, role: number): ReplicaId[] {
  return [...members].filter(([, member]) => member.role === role).map(([id]) => id);
}
