import { fromLatin1, toLatin1 } from '../../base/bytes.js';
import type { Build } from '../../base/feature-level.js';
import { invariant } from '../../base/invariant.js';
import { contains } from '../../base/key-range.js';
import type { Logger } from '../../base/logger.js';
import type { ShardMapCache } from '../../placement/shard-map-cache.js';
import type { ControlMessage, CopyConfirmation } from '../../proto/control-messages.js';
import { META_GROUP } from '../../proto/frame.js';
import { confStateOf, decodeGroupConf, encodeGroupConf, type GroupConf, isRemoved } from '../../proto/group-conf.js';
import { makeReplicaId, nodeOf, ordinalOf } from '../../proto/replica-ids.js';
import type { ReplicaFault } from '../../proto/status.js';
import type { Message, ReplicaId } from '../../raft/messages.js';
import type { GroupRecovery, SplitChild, Storage } from '../../storage/index.js';
import { emptyRecovery } from '../raft-recovery.js';
import type { Replica, ReplicaInit } from '../replica.js';
import type { RequestTags } from '../request-tags.js';
import type { Scheduler } from '../scheduler.js';
import { EarlyMessages } from './early-messages.js';
import { RetainedReplicas, type RetainedReplicasOptions } from './retained-replicas.js';
import { replicaOnNode, ShardMembers } from './shard-members.js';

export interface ReplicaLifecycleOptions extends Omit<RetainedReplicasOptions, 'deleteReplica'> {
  readonly build: Build;
  readonly storage: Pick<
    Storage,
    'log' | 'stateMachine' | 'damage' | 'recoveredGroups' | 'tombstones' | 'hasUnreportedSplitChild' | 'removeReplica'
  >;
  readonly tags: RequestTags;
  readonly logger: Logger;
  readonly scheduler: Scheduler;
  readonly shardMap: ShardMapCache;
  readonly admission: { readonly isParticipating: boolean };
  readonly createReplica: (init: ReplicaInit) => Replica;
  readonly onReplicaAdded: (localReplica: Replica) => void;
  readonly onReplicaRemoved: (localReplica: Replica) => void;
}

/** The local replica of a shard, with its bookkeeping. */
interface TrackedReplica {
  readonly localReplica: Replica;
  readonly members: ShardMembers;
  /**
   * The shard's start key if the replica was created on a peer's request, and so has no stored key range at first.
   * `NO_KEY` otherwise.
   */
  readonly start: Uint8Array;
  /** When the peers were last asked whether this replica is still a member. */
  lastMembershipCheckAt: number;
  /** The nodes that lack their learner, each with a token for the confirmation of leadership that it waits for. */
  readonly missingLearners: Map<number, symbol>;
}

/** How often a replica without a leader asks whether it is still a member. */
const MEMBERSHIP_CHECK_INTERVAL_MS = 1_000;
/** Stands for an unknown start key. It is compared by identity, because the first shard's start key is empty too. */
const NO_KEY = new Uint8Array(0);

/**
 * Creates and destroys the shard replicas on this node. The meta group's replica always exists and is not managed here.
 *
 * A replica is created on request of a member of its group, or by a local split. It stops when a membership change has
 * removed it, and is deleted once another replica has confirmed its own copy (`RetainedReplicas`). Its id is never used
 * again.
 *
 * SAFETY: a replica was removed, but some node does not know that yet.
 * Claim:   no replica ever votes or acknowledges under that id again.
 * Why:     a tombstone with the id is made durable before any data is deleted (`Storage.removeReplica`), and no replica
 *          of that group with an id up to the tombstone's is created again. Members send removal notices only for ids
 *          that a committed configuration has dropped, and ids are not reused.
 * Assumes: the transport has authenticated the sender.
 * Tested:  test/sim/kv/placement.test.ts
 */
export class ReplicaLifecycle {
  readonly #options: ReplicaLifecycleOptions;
  readonly #shards = new Map<number, TrackedReplica>();
  readonly #tombstones: Map<number, ReplicaId>;
  readonly #deleting = new Set<number>();
  readonly #earlyMessages: EarlyMessages;
  readonly #retainedReplicas: RetainedReplicas;
  /** The groups whose last request to create a replica was refused for good. */
  readonly #refused = new Set<number>();
  /** Deletions that failed, and are retried on the next tick. */
  #deletionsToRetry: (readonly [group: number, replica: ReplicaId])[] = [];

  constructor(options: ReplicaLifecycleOptions) {
    this.#options = options;
    this.#tombstones = new Map(options.storage.tombstones().map(({ group, replicaId }) => [group, replicaId]));
    this.#earlyMessages = new EarlyMessages(options.clock);
    const deleteReplica = (group: number, replicaId: ReplicaId) => this.#deleteReplica(group, replicaId);
    this.#retainedReplicas = new RetainedReplicas({ ...options, deleteReplica });
  }

  /** Starts the shard replicas that are stored in the data directory. */
  open(): void {
    const { storage, nodeId: node } = this.#options;
    // A parent has a lower id than its children, and must be started first.
    const recovered = [...storage.recoveredGroups()].sort((a, b) => a.group - b.group);
    for (const recovery of recovered) {
      const { group, conf: savedConf, confIndex } = recovery;
      if (group === META_GROUP || savedConf === undefined) continue;
      const conf = decodeGroupConf(savedConf);
      const replicaId = replicaOnNode(conf, node);
      if (replicaId !== 0 && this.#isTombstoned(group, replicaId)) this.#retain(group, replicaId, conf);
      else this.#createReplica(recovery, conf, confIndex);
    }
  }

  /** True if the store has data of replicas that are removed but still kept. */
  get hasRetainedReplicas(): boolean {
    return this.#retainedReplicas.groups.length > 0;
  }

  /** The replicas that do not run, although this node has their data or the shard map counts on their votes. */
  get faults(): readonly ReplicaFault[] {
    const { shardMap, nodeId, scheduler } = this.#options;
    // A learner in the shard map may already be a voter in a configuration that is not committed.
    const expected = shardMap.shards
      .filter(({ group, nodes, learners }) =>
        [...nodes, ...(this.#refused.has(group) ? learners : [])].includes(nodeId),
      )
      .map(({ group }) => group);
    const causeOf = (group: number): ReplicaFault['cause'] => {
      if (this.#retainedReplicas.has(group)) return 'retained';
      return this.#refused.has(group) ? 'refused' : 'notCreated';
    };
    return [...new Set([...expected, ...this.#retainedReplicas.groups])]
      .filter((group) => scheduler.find(group) === undefined)
      .map((shard) => ({ shard, cause: causeOf(shard) }));
  }

  #isBeingRemoved(group: number): boolean {
    return this.#retainedReplicas.has(group) || this.#deleting.has(group);
  }

  /** Starts the replicas that local splits have created. */
  onSplitsApplied(children: readonly SplitChild[]): void {
    // A child may already have split again. Start it before its own children, which have higher ids.
    const inOrder = [...children].sort((a, b) => a.group - b.group);
    for (const { group, parent, index, term, time, revision, conf } of inOrder) {
      const childConf = decodeGroupConf(conf);
      const replicaId = replicaOnNode(childConf, this.#options.nodeId);
      if (this.#shards.has(group) || this.#isBeingRemoved(group)) continue;
      if (replicaId !== 0 && this.#isTombstoned(group, replicaId)) {
        this.#retain(group, replicaId, childConf);
        continue;
      }
      // The child's log starts after the split entry, and continues the parent's log time and revisions.
      const position = {
        compactedIndex: index,
        compactedTerm: term,
        lastIndex: index,
        lastTime: time,
        nextRevision: revision + 1,
      };
      const applied = { appliedIndex: index, appliedRevision: revision, commit: index, term };
      const localReplica = this.#createReplica({ ...emptyRecovery(group), ...position, ...applied }, childConf, index);
      if (localReplica === null) continue;
      // The parent's leader campaigns at once, so that it keeps leading these keys.
      if (this.#options.scheduler.find(parent)?.role === 'leader') localReplica.campaign();
      for (const vote of this.#earlyMessages.takeVotes(group)) localReplica.step(vote);
      this.#options.scheduler.schedule(localReplica);
    }
  }

  /**
   * Handles a Raft message for a replica that is not on this node.
   * @param from - The sender's node id.
   */
  onUnknownReplica(from: number, group: number, message: Message): void {
    if (this.#isBeingRemoved(group)) return;
    // A tombstoned id can never be created again. `replicaLost` tells the group to continue without it.
    if (this.#isTombstoned(group, message.to)) {
      this.#options.controlMessages.sendThrottled(from, { type: 'replicaLost', group, replica: message.to });
      return;
    }
    if (message.type === 'vote' || message.type === 'preVote') this.#earlyMessages.bufferVote(group, message);
    else if (message.type === 'append' || message.type === 'heartbeat')
      this.#earlyMessages.recordDroppedLeaderMessage(group, message);
    else return;
    this.#options.controlMessages.sendThrottled(from, { type: 'replicaMissing', group });
  }

  /**
   * Sends a removal notice to replica `from` if it was removed from the group, and returns whether it did. The caller
   * then ignores the sender's message. A removed leader is exempt, because it has yet to transfer leadership.
   */
  notifyIfRemoved(localReplica: Replica, from: ReplicaId): boolean {
    const { groupId: group, conf } = localReplica;
    if (group === META_GROUP || localReplica.leader === from || !isRemoved(conf, from)) return false;
    this.#options.controlMessages.sendThrottled(nodeOf(from), { type: 'replicaRemoved', group, replica: from });
    return true;
  }

  onControlMessage(from: number, message: ControlMessage): void {
    const shard = this.#shards.get(message.group);
    if (message.type === 'replicaMissing' && shard !== undefined) this.#onReplicaMissing(from, shard);
    else if (message.type === 'replicaCreated' && shard !== undefined) this.#onPeerReplicaCreated(from, shard);
    else if (message.type === 'checkMembership' && shard !== undefined)
      this.notifyIfRemoved(shard.localReplica, message.replica);
    else if (message.type === 'createReplica') this.#onCreateRequest(from, message, shard);
    else if (message.type === 'replicaRemoved' && shard !== undefined && shard.members.id <= message.replica)
      this.#stopAndRetain(shard);
  }

  onConfirmation(confirmation: CopyConfirmation): void {
    this.#retainedReplicas.onConfirmation(confirmation);
  }

  /**
   * Stops the replicas that were removed from their groups. Only `activeReplicas` are checked: an idle replica that
   * has stopped ticking has a leader that counts it as a member.
   */
  tick(activeReplicas: Iterable<Replica>): void {
    this.#retainedReplicas.tick();
    for (const [group, replicaId] of this.#deletionsToRetry.splice(0)) this.#deleteReplica(group, replicaId);
    for (const localReplica of activeReplicas) {
      const shard = this.#shards.get(localReplica.groupId);
      if (shard === undefined) continue;
      const { role, transferee } = localReplica;
      // A leader, or a replica in the middle of a leadership transfer, must finish handing over first.
      if (shard.members.isRemoved && role !== 'leader' && transferee === 0) this.#stopAndRetain(shard);
      else this.#checkMembership(shard);
    }
  }

  /**
   * Asks the peers whether a leaderless replica is still a member, because a removed replica may never receive the
   * entry that removes it. The members in its configuration may be gone too, so the nodes in the shard map are asked as
   * well.
   */
  #checkMembership(shard: TrackedReplica): void {
    const { localReplica, members } = shard;
    const { groupId: group } = localReplica;
    const now = this.#options.clock.now();
    if (localReplica.leader !== 0 || now - shard.lastMembershipCheckAt < MEMBERSHIP_CHECK_INTERVAL_MS) return;
    shard.lastMembershipCheckAt = now;
    const peers = new Set([...localReplica.knownMembers.map(nodeOf), ...this.#options.shardMap.nodesOf(group)]);
    peers.delete(this.#options.nodeId);
    for (const peer of peers)
      this.#options.controlMessages.send(peer, { type: 'checkMembership', group, replica: members.id });
  }

  // SAFETY: a former leader takes a replica for a learner, which has since been promoted and has lost its data.
  // Claim:   no node is asked to create a learner under an id with which it has voted or acknowledged as a voter.
  // Why:     a quorum confirms the leader after the node's present process has reported the replica as missing. Any
  //          promotion before that process started is therefore in this leader's log, or can never commit.
  // Tested:  test/sim/scenarios/last-intact-replica.test.ts
  #onReplicaMissing(node: number, shard: TrackedReplica): void {
    const { localReplica, missingLearners } = shard;
    if (hasVoterOn(localReplica, node)) this.#requestCreation(node, shard);
    else if (!missingLearners.has(node)) {
      const token = Symbol();
      missingLearners.set(node, token);
      localReplica.confirmLeadership((isConfirmed) => {
        if (missingLearners.get(node) !== token) return;
        missingLearners.delete(node);
        if (!isConfirmed) return;
        this.#requestCreation(node, shard);
        localReplica.schedule();
      });
    }
  }

  /** The node's next connection may be from another process. */
  onDisconnected(node: number): void {
    for (const { missingLearners } of this.#shards.values()) missingLearners.delete(node);
  }

  /**
   * Asks `node` to create its missing replica. The leader does this, as does any replica that needs that node's vote.
   */
  #requestCreation(node: number, { localReplica, members }: TrackedReplica): void {
    const { conf, confIndex: index } = members;
    const { groupId: group } = localReplica;
    const replicaId = replicaOnNode(conf, node);
    const range = this.#options.storage.stateMachine.keyRange(group);
    const isVoter = hasVoterOn(localReplica, node);
    const mayAsk = localReplica.role === 'leader' || (isVoter && localReplica.leader === 0);
    if (!mayAsk || replicaId === 0 || range === null) return;
    // A replica that is not a voter is a learner, and will start with an empty log. Reset the leader's progress for it.
    if (!isVoter) localReplica.onPeerLostLog(node);
    const encodedConf = Buffer.from(encodeGroupConf(conf)).toString('base64');
    const start = toLatin1(range.start);
    this.#options.controlMessages.sendThrottled(node, {
      type: 'createReplica',
      group,
      replica: replicaId,
      isVoter,
      index,
      conf: encodedConf,
      start,
    });
  }

  /**
   * Resets the leader's progress for a newly created replica, so that the entries which it missed are resent at once.
   * They may contain another split, whose child should not have to wait for a heartbeat.
   */
  #onPeerReplicaCreated(node: number, { localReplica }: TrackedReplica): void {
    if (localReplica.role !== 'leader') return;
    localReplica.onPeerLostLog(node);
    this.#options.scheduler.schedule(localReplica);
  }

  #onCreateRequest(
    from: number,
    message: ControlMessage & { type: 'createReplica' },
    existing: TrackedReplica | undefined,
  ): void {
    const { group, replica: replicaId, isVoter, index, conf, start } = message;
    if (nodeOf(replicaId) !== this.#options.nodeId || group === META_GROUP || this.#isBeingRemoved(group)) return;
    if (existing !== undefined) {
      // The request implies that any local replica with a lower id was removed.
      if (existing.members.id < replicaId) this.#stopAndRetain(existing);
      return;
    }
    const { stateMachine, log } = this.#options.storage;
    const startKey = fromLatin1(start);
    const groupConf = decodeGroupConf(Buffer.from(conf, 'base64'));
    if (replicaOnNode(groupConf, this.#options.nodeId) !== replicaId) return;
    if (this.#isSplitPending(group, startKey)) return;
    // Wait if a split has been applied but not yet passed to `onSplitsApplied`. `isSplitPending` misses such a split,
    // because the parent's range has shrunk and the child is not in `#shards` yet. Splits run on another thread, so
    // this check must come after `isSplitPending`.
    if (this.#options.storage.hasUnreportedSplitChild()) return;
    // Never create an empty replica for a group that already has state here, as it does after a split.
    if (stateMachine.keyRange(group) !== null) return;
    if (this.#isTombstoned(group, replicaId) || (isVoter && !this.#isUnusedVoterId(groupConf, replicaId))) {
      this.#refused.add(group);
      this.#options.controlMessages.sendThrottled(from, { type: 'replicaLost', group, replica: replicaId });
      return;
    }
    log.saveConf(group, index, encodeGroupConf(groupConf));
    this.#createReplica(emptyRecovery(group), groupConf, index, startKey);
  }

  #createReplica(recovery: GroupRecovery, conf: GroupConf, index: number, start: Uint8Array = NO_KEY): Replica | null {
    const { nodeId: node, build, storage, logger } = this.#options;
    const { group } = recovery;
    const replicaId = replicaOnNode(conf, node);
    if (replicaId === 0) {
      // This node is not a member: it joined the parent after the split, or has left this group. Delete the local data,
      // and tombstone the highest id that this node can have had in the group.
      this.#retain(group, makeReplicaId(node, Math.max(0, ordinalOf(conf.nextId ?? 0) - 1)), conf);
      return null;
    }
    invariant(!this.#isTombstoned(group, replicaId), 'a removed replica is not created again: group', group);
    invariant(!this.#shards.has(group) && !this.#isBeingRemoved(group), 'a node has one replica per group', group);
    this.#refused.delete(group);
    const members = new ShardMembers(replicaId, build, conf, index);
    const localReplica = this.#options.createReplica({
      groupId: group,
      recovery,
      membership: members,
      onConfCommitted: () => storage.log.saveConf(group, members.confIndex, encodeGroupConf(members.conf)),
      confForSnapshot: (savedConf) => savedConf ?? encodeGroupConf(members.conf),
      onSnapshotConfSaved: (snapshotIndex, savedConf) => members.adopt(decodeGroupConf(savedConf), snapshotIndex),
    });
    localReplica.setVotingEnabled(this.#options.admission.isParticipating);
    const lastMembershipCheckAt = this.#options.clock.now();
    this.#shards.set(group, { localReplica, members, start, lastMembershipCheckAt, missingLearners: new Map() });
    logger.info('added a shard replica', { event: 'replica-added', node, group });
    this.#options.onReplicaAdded(localReplica);
    // If a leader's messages were dropped before the replica existed, ask that leader to resend.
    const leader = this.#earlyMessages.takeLeader(group);
    if (leader !== undefined) this.#options.controlMessages.send(leader, { type: 'replicaCreated', group });
    return localReplica;
  }

  #stopAndRetain({ localReplica, members }: TrackedReplica): void {
    const { groupId: group } = localReplica;
    if (localReplica.damage.hasConflict) return; // it may have the only copy of acknowledged writes
    this.#options.logger.info('removing a shard replica', { node: this.#options.nodeId, group });
    this.#stopReplica(localReplica);
    this.#retain(group, members.id, members.conf);
  }

  #retain(group: number, replicaId: ReplicaId, { members }: GroupConf): void {
    this.#retainedReplicas.add(group, replicaId, [...members.keys()].map(nodeOf));
  }

  #stopReplica(localReplica: Replica): void {
    this.#shards.delete(localReplica.groupId);
    localReplica.stop();
    this.#options.onReplicaRemoved(localReplica);
  }

  #deleteReplica(group: number, replicaId: ReplicaId): void {
    const { storage, tags } = this.#options;
    invariant(!this.#shards.has(group), 'a replica is stopped before it is deleted: group', group);
    this.#deleting.add(group);
    // A replica that a leader has contradicted may have the only copy of acknowledged writes, so its data is kept. It
    // stays in `#deleting`, so that no new replica of the group is created over that data.
    if (group in storage.damage.record().conflicts) return;
    const tag = tags.register((error) => {
      // Deletion fails while a snapshot of the group is being installed, the disk is full or the store is damaged.
      if (error !== undefined) {
        this.#deletionsToRetry.push([group, replicaId]);
        return;
      }
      this.#deleting.delete(group);
      this.#tombstones.set(group, Math.max(replicaId, this.#tombstones.get(group) ?? 0));
    });
    storage.removeReplica(group, replicaId, tag);
  }

  // ---- Conditions for creating a replica

  #isTombstoned(group: number, replicaId: ReplicaId): boolean {
    return replicaId <= (this.#tombstones.get(group) ?? 0);
  }

  // SAFETY: a node creates a replica, perhaps after its store was discarded.
  // Claim:   the replica does not reuse an id under which this node has voted or acknowledged.
  // Why:     a new replica is either a learner or a voter from a split. A learner has not been a voter before
  //          (`#onReplicaMissing`), and the leader that creates it resets its progress. The node has a log or a
  //          tombstone for each id that it has used, and a discard keeps both.
  // Assumes: a node that has lost part of its log does not run. If a rollback goes undetected, this check still refuses
  //          a voter that began as a learner on this node. The node reports that id as lost, and the group removes it.
  // Tested:  test/unit/kv/replica-creation.test.ts, test/sim/scenarios/quorum-after-refusal.test.ts
  /** Returns whether the id is one that a split has assigned. */
  #isUnusedVoterId({ origin, isInherited }: GroupConf, replicaId: ReplicaId): boolean {
    if (origin === undefined) return false;
    const isParentId = this.#options.scheduler.find(origin.from)?.replicaId === replicaId;
    const isFounder = ordinalOf(replicaId) === 0;
    return isInherited === true || isFounder || isParentId || this.#isTombstoned(origin.from, replicaId);
  }

  // SAFETY: a node is asked to create a replica before it has applied the split that creates the group.
  // Claim:   a replica is never created twice. Otherwise the split would write its state under an existing empty
  //          replica, which may have a different id and may have voted.
  // Why:     the request is ignored, and later repeated by its sender, in these cases:
  // - A local group still contains the new group's start key, so its split is yet to be applied.
  // - A local group has no state yet and may be an ancestor. The snapshot that it receives may precede the split.
  // - A local group has no state yet and may be a descendant. The new group's log may contain the split that creates
  //   it.
  // The last two cases do not apply if a third group, which descends from one of the two and is an ancestor of the
  // other, has a replica with state on this node. The ancestor's log can create the descendant only by way of that
  // third group. But no split replaces existing state, so the third group does not return to the time before its own
  // splits. Once its replica is removed, a tombstone keeps that replica from running again.
  // Assumes: a child's group id exceeds its parent's (ts/placement/requests.ts).
  // Tested:  test/unit/kv/split-races.test.ts
  /**
   * Returns whether a split that involves `group` may still be applied on this node.
   * @param start - The start key of `group`.
   */
  #isSplitPending(group: number, start: Uint8Array): boolean {
    for (const [otherGroup, otherStart] of this.#startKeys()) {
      const range = this.#options.storage.stateMachine.keyRange(otherGroup);
      if (range === null) {
        // The other group has no state yet. An ancestor has a lower group id than its descendants, and its start key is
        // not after theirs. After a restart, the start key of an empty replica is unknown.
        const [lower, upper] = otherGroup < group ? [otherStart, start] : [start, otherStart];
        const mayBeRelated = this.#shards.get(otherGroup)?.start === NO_KEY || Buffer.compare(lower, upper) <= 0;
        if (mayBeRelated && this.#mayDescend(Math.max(group, otherGroup), Math.min(group, otherGroup))) return true;
      } else if (!range.system && contains({ first: range.start, end: range.end }, start)) return true;
    }
    return false;
  }

  /**
   * Returns false if the origins in the shard map show that `descendant` was not split off `ancestor` or its children.
   * Also returns false if a shard between them has its state on this node.
   */
  #mayDescend(descendant: number, ancestor: number): boolean {
    let group = descendant;
    while (group > ancestor) {
      const parent = this.#options.shardMap.find(group)?.origin?.from;
      if (parent === undefined || parent >= group) return true;
      if (parent > ancestor && (this.#shards.get(parent)?.localReplica.appliedIndex ?? 0) > 0) return false;
      group = parent;
    }
    return group === ancestor;
  }

  /**
   * Yields each local group with its start key. Includes groups that are being removed, because one of their splits may
   * not have been written to the state machine yet.
   */
  *#startKeys(): Iterable<readonly [group: number, start: Uint8Array]> {
    yield [META_GROUP, NO_KEY];
    for (const [group, { start }] of this.#shards) yield [group, start];
    for (const group of [...this.#retainedReplicas.groups, ...this.#deleting]) yield [group, NO_KEY];
  }
}

/** A voter that is being promoted or removed counts, because it may vote under either configuration. */
function hasVoterOn({ conf, latestConf }: Replica, node: number): boolean {
  const replicaId = replicaOnNode(conf, node);
  const { voters, outgoing } = confStateOf(conf);
  return latestConf.isVoter(replicaId) || voters.includes(replicaId) || outgoing.includes(replicaId);
}
