// docs/internals/store-repair.md describes this protocol.

import { toLatin1 } from '../../base/bytes.js';
import { deleteKeys } from '../../base/objects.js';
import type {
  CopyConfirmation,
  CopyRequest,
  DamageNotice,
  DamageReply,
  DiscardSources,
} from '../../proto/control-messages.js';
import { META_GROUP } from '../../proto/frame.js';
import { isJoint } from '../../proto/group-conf.js';
import { nodeOf } from '../../proto/replica-ids.js';
import type { DamageStatus } from '../../proto/status.js';
import type { DamageRecord, Storage } from '../../storage/index.js';
import { isUnhealthy } from '../disk-health.js';
import type { Replica } from '../replica.js';
import { nodesOfConf, replicaOnNode } from '../shards/shard-members.js';
import { Confirmations, type ConfirmationsOptions } from './confirmations.js';
import { type DataState, NOTICE_LIFETIME_MS } from './replica-damage.js';
import { Scrubber, type ScrubberOptions } from './scrubber.js';
import type { StaleStoreDetector } from './stale-store.js';

const NOTICE_INTERVAL_MS = NOTICE_LIFETIME_MS / 4;
/** A node that is still asked to confirm its data after this time reads it again. */
const SCRUB_LIFETIME_MS = 3_600_000;
const SHARDS_LISTED_MAX = 32;

interface StoreRepairOptions extends ScrubberOptions, ConfirmationsOptions {
  readonly storage: Pick<Storage, 'damage' | 'stateMachine' | 'hasUnreportedSplitChild'>;
  readonly find: (group: number) => Replica | undefined;
  readonly staleStore: StaleStoreDetector;
  /** Returns whether the store has data of replicas that do not run, and for which no peer is asked here. */
  readonly hasStoppedReplicas: () => boolean;
}

/** Peers are asked to confirm their data. */
interface Confirming {
  readonly kind: 'confirming';
  readonly cause: 'damaged' | 'stale';
  readonly confirmations: Confirmations;
  /** The latest response of each group's leader. */
  readonly sources: Map<number, DiscardSources>;
}

type Phase =
  | { readonly kind: 'intact' }
  | Confirming
  | { readonly kind: 'discarding'; isSubmitted: boolean }
  | { readonly kind: 'rebuilding' };

type ReceivedReply = DamageReply & { readonly node: number; readonly receivedAt: number };

/** Replaces this node's damaged store with the data of its peers, and helps peers to do the same. */
export class StoreRepair {
  /** The number of stores that this process has discarded. */
  discardCount = 0;
  readonly #options: StoreRepairOptions;
  readonly #scrubber: Scrubber;
  readonly #replies = new WeakMap<Replica, readonly ReceivedReply[]>();
  /** The id of each peer's latest request to confirm this node's data for a discard. */
  readonly #discardIds = new Map<number, number>();
  #record: DamageRecord;
  #phase: Phase;
  #nextNoticeAt = 0;

  constructor(options: StoreRepairOptions) {
    this.#options = options;
    this.#scrubber = new Scrubber(options);
    this.#record = options.storage.damage.record();
    this.#phase = { kind: this.#record.missing.length > 0 ? 'rebuilding' : 'intact' };
    for (const replica of options.replicas()) this.onReplicaAdded(replica);
  }

  /** Must be called before the replica's first turn. */
  onReplicaAdded(replica: Replica): void {
    const { missing } = this.#options.storage.damage.record();
    if (this.#phase.kind === 'discarding' || missing.includes(replica.groupId)) loseState(replica);
    this.#updateDataState(replica);
  }

  forgetNodes(isRemoved: (id: number) => boolean): void {
    deleteKeys(isRemoved, this.#discardIds);
  }

  /** True from the first request for confirmations until the store is discarded. This node then confirms nothing. */
  get #isDiscardPlanned(): boolean {
    return this.#phase.kind === 'confirming' || this.#phase.kind === 'discarding';
  }

  /** Undefined if nothing is damaged. */
  get status(): DamageStatus | undefined {
    if (!this.#hasDamage) return undefined;
    const { reason, conflicts } = this.#record;
    const ranges = [...this.#scrubber.damagedKeys].map(([shard, keys]) => ({ shard, keys }));
    const listedConflicts = Object.entries(conflicts).slice(0, SHARDS_LISTED_MAX);
    return {
      ...(reason !== null && { store: { reason, ranges: ranges.slice(0, SHARDS_LISTED_MAX) } }),
      replicasWithoutState: this.#options.replicas().filter(isMissing).length,
      conflicts: listedConflicts.map(([shard, description = '']) => ({ shard: Number(shard), description })),
    };
  }

  get #hasDamage(): boolean {
    return this.#phase.kind !== 'intact' || this.#hasConflicts;
  }

  get #hasConflicts(): boolean {
    return Object.keys(this.#record.conflicts).length > 0;
  }

  #checkStaleness(now: number): void {
    const isStale = this.#options.staleStore.check(now, this.discardCount);
    if (isStale && !this.#hasDamage) this.#planDiscard('stale');
    if (!isStale && this.#phase.kind === 'confirming' && this.#phase.cause === 'stale')
      this.#phase = { kind: 'intact' };
  }

  #planDiscard(cause: Confirming['cause']): void {
    const confirmations = new Confirmations(this.#options, 'discard');
    this.#phase = { kind: 'confirming', cause, confirmations, sources: new Map() };
    this.#restartRemovals();
  }

  /** A removal must rely on a confirmation that is later than the beginning of each discard (`RemovalGuard`). */
  #restartRemovals(): void {
    for (const replica of this.#options.replicas()) replica.removalGuard.restart();
  }

  /** Takes note of the damage that the storage engine has found. */
  poll(): void {
    const { storage, replicas, logger } = this.#options;
    if (this.#phase.kind === 'discarding') return;
    const record = storage.damage.record();
    const isNewDamage = record.reason !== null && (this.#phase.kind !== 'confirming' || this.#phase.cause === 'stale');
    if (record === this.#record && !isNewDamage) return;
    this.#record = record;
    if (isNewDamage) {
      logger.error('the store is damaged; it is rebuilt once its peers are known to be intact', {
        event: 'store-damaged',
        reason: record.reason,
      });
      this.#planDiscard('damaged');
      this.#scrubber.restart();
    }
    // After a restart, the entries that were applied so far might need the damaged rows.
    if (record.reason !== null) storage.stateMachine.flush();
    for (const replica of replicas()) this.#updateDataState(replica);
    this.#sendNotices();
  }

  tick(now: number): void {
    const { replicas, logger } = this.#options;
    this.poll();
    this.#scrubber.advance();
    this.#checkStaleness(now);
    if (this.#phase.kind === 'confirming') this.#advanceConfirming(this.#phase);
    if (this.#phase.kind === 'discarding' && !this.#phase.isSubmitted) this.#discard(this.#phase);
    if (this.#phase.kind === 'rebuilding' && !replicas().some(isMissing)) {
      logger.info('the store is rebuilt', { event: 'store-rebuilt' });
      this.#phase = { kind: 'intact' };
    }
    if (this.#hasDamage && now >= this.#nextNoticeAt) this.#sendNotices();
  }

  #advanceConfirming(phase: Confirming): void {
    const { replicas, logger } = this.#options;
    const { confirmations, cause } = phase;
    if (this.#mayDiscard(phase)) {
      logger.warn(`discarding the ${cause} store, because peers have all its data`, { event: 'store-discarded' });
      this.#phase = { kind: 'discarding', isSubmitted: false };
    } else if (confirmations.startRound())
      for (const replica of replicas().filter(hasHadState))
        confirmations.request(replica.groupId, this.#peersOf(replica));
  }

  /** A damaged store accepts no snapshot, so the replica's own configuration may be too old to include its leader. */
  #peersOf({ groupId, knownMembers, leader }: Replica): readonly number[] {
    const { shardMap, nodeId } = this.#options;
    const nodes = [...knownMembers, leader].map(nodeOf);
    return [...new Set([...nodes, ...shardMap.nodesOf(groupId)])].filter((node) => node !== nodeId && node !== 0);
  }

  #updateDataState(replica: Replica): void {
    const description = this.#record.conflicts[replica.groupId];
    if (description !== undefined) replica.damage.setState({ kind: 'conflict', description });
    // A snapshot may have been installed just before the damage was found.
    if (replica.damage.hasUsableState) replica.damage.setState(dataStateOf(this.#record, replica.groupId));
  }

  // SAFETY: the store is deleted, although most of it is readable.
  // Claim:   no data is lost that the cluster had before, and Raft's guarantees are unaffected.
  // Why:     for each replica, a peer has read its own whole store since this discard was planned, and confirms a state
  //          from which this node's log continues: the log is never compacted past the flushed index (safety rule 5).
  //          Terms, votes and entries are in the WAL, and tombstones in the damage file, which are both kept.
  // Assumes: that peer's data survives until it has sent a snapshot. `Confirmations` shows that no step deletes it.
  // Tested:  test/sim/scenarios/store-damage.test.ts, test/sim/scenarios/last-intact-replica.test.ts
  #mayDiscard(phase: Confirming): boolean {
    const { storage, replicas, hasStoppedReplicas } = this.#options;
    if (hasStoppedReplicas() || replicas().some((replica) => replica.isInstallingSnapshot)) return false;
    const isConfirmed = replicas().every((replica) => !hasHadState(replica) || this.#isReplaceable(replica, phase));
    // Splits run on another thread. The keys of a new child are in no replica's range until the child is reported.
    return isConfirmed && !storage.hasUnreportedSplitChild();
  }

  // SAFETY: this node confirms its copy, so that the leader may remove peer P. It then finds damage, and P confirms its
  // own copy for the discard. Each step would delete the copy on which the other relies.
  // Claim:   a discard relies on P only if a removal of P needs a confirmation from after the discard was planned.
  // Why:     the leader forgets its confirmations before it sends `DiscardSources`, so a removal is either proposed
  //          already, and P is not listed, or starts again. An earlier leader's proposal cannot commit any more. A
  //          later leader has no confirmation from this node, whose term would otherwise be higher. A replica that has
  //          no entry since its split does not wait for a leader, because its group may have no quorum until other
  //          nodes are rebuilt. No removal can rely on that replica: a leader accepts only the confirmation of a
  //          replica that has an entry of the leader's term.
  // Assumes: the leader has committed an entry in its term. `discardSourcesOf` describes the one exception.
  // Tested:  test/sim/scenarios/last-intact-replica.test.ts
  #isReplaceable(replica: Replica, { confirmations, sources }: Confirming): boolean {
    const { groupId, conf, confIndex, lastIndex, term, damage } = replica;
    if (damage.hasConflict) return false;
    const flushedIndex = this.#options.storage.stateMachine.flushedIndex(groupId);
    const continuesInLog = ({ index }: CopyConfirmation) =>
      index >= Math.max(replica.status().firstIndex - 1, flushedIndex);
    if (conf.isInherited && lastIndex === confIndex) return confirmations.coversLocalRange(groupId, continuesInLog);
    // Without a leader, the peer may never reach the end of this log.
    const named = discardSourcesOf(replica, confirmations.id, this.#options.nodeId) ?? sources.get(groupId);
    if (named === undefined || named.term < term || replica.leader === 0) return false;
    const isNamed = ({ replica: member, index }: CopyConfirmation) =>
      named.members.includes(member) && index >= named.index;
    return confirmations.coversLocalRange(groupId, (copy) => isNamed(copy) && continuesInLog(copy));
  }

  #discard(phase: Phase & { kind: 'discarding' }): void {
    // A store that is only stale still accepts snapshots, so a replica may have state again since the last attempt.
    const replicas = this.#options.replicas();
    if (replicas.some((replica) => replica.isInstallingSnapshot)) return;
    for (const replica of replicas) loseState(replica);
    phase.isSubmitted = true;
    const tag = this.#options.tags.register((error) => {
      phase.isSubmitted = false;
      if (error !== undefined) return;
      this.discardCount++;
      this.#scrubber.damagedKeys.clear();
      this.#phase = { kind: 'rebuilding' };
      this.poll();
    });
    this.#options.storage.damage.discardStore(tag);
  }

  #sendNotices(): void {
    const { clock, replicas, controlMessages } = this.#options;
    this.#nextNoticeAt = clock.now() + NOTICE_INTERVAL_MS;
    const isDiscardPlanned = this.#isDiscardPlanned;
    for (const replica of replicas()) {
      this.#updateDataState(replica);
      const { damage, groupId: group } = replica;
      if (damage.isIntact && !isDiscardPlanned) continue;
      const source = this.#snapshotSource(replica);
      const { firstIndex } = replica.status();
      const hasConflict = damage.hasConflict || (isDiscardPlanned && this.#hasConflicts) || undefined;
      for (const node of this.#peersOf(replica)) {
        const snapshotIndexMin = node === source ? damage.snapshotIndexMin : undefined;
        const notice = { group, hasState: damage.hasUsableState, firstIndex, hasConflict, snapshotIndexMin };
        controlMessages.send(node, { type: 'damageNotice', ...notice });
      }
    }
  }

  /** Prefers peers that are intact, and among them the leader, because it may be sending a snapshot anyway. */
  #snapshotSource(replica: Replica): number | undefined {
    if (this.#phase.kind !== 'rebuilding' || replica.isInstallingSnapshot) return undefined;
    const { damage, leader } = replica;
    const rank = ({ node, isImpaired }: ReceivedReply) => (isImpaired ? 2 : Number(node !== nodeOf(leader)));
    const replies = this.#repliesTo(replica).filter(({ index }) => index >= damage.snapshotIndexMin);
    return replies.sort((a, b) => rank(a) - rank(b) || a.node - b.node)[0]?.node;
  }

  #repliesTo(replica: Replica): readonly ReceivedReply[] {
    const oldest = this.#options.clock.now() - NOTICE_LIFETIME_MS;
    return this.#replies.get(replica)?.filter(({ receivedAt }) => receivedAt > oldest) ?? [];
  }

  onControlMessage(node: number, message: DamageNotice | DamageReply): void {
    const replica = this.#options.find(message.group);
    if (replica === undefined) return;
    if (message.type === 'damageNotice') this.#onNotice(node, replica, message);
    else {
      const others = this.#repliesTo(replica).filter((reply) => reply.node !== node);
      this.#replies.set(replica, [...others, { ...message, node, receivedAt: this.#options.clock.now() }]);
    }
  }

  #onNotice(node: number, replica: Replica, notice: DamageNotice): void {
    this.poll();
    replica.onDamageNotice(node, notice);
    if (!this.#maySupply(node, replica)) return;
    const { groupId: group, appliedIndex: index } = replica;
    const isImpaired = !replica.damage.isIntact || undefined;
    this.#options.controlMessages.send(node, { type: 'damageReply', group, index, isImpaired });
  }

  /** Returns whether `node` may replace its data with that of the local replica. */
  #maySupply(node: number, { isQuarantined, appliedIndex, conf }: Replica): boolean {
    if (isQuarantined || appliedIndex === 0) return false;
    // In a dispute, the damaged replica may be the one that has the right data, so the operator has to choose.
    const isChosen = conf.members.get(replicaOnNode(conf, node))?.rebuild?.from === this.#options.nodeId;
    return conf.verdict?.isDisputed !== true || isChosen;
  }

  onConfirmation(confirmation: CopyConfirmation): void {
    if (this.#phase.kind === 'confirming') this.#phase.confirmations.add(confirmation);
  }

  onDiscardSources(message: DiscardSources): void {
    const phase = this.#phase;
    if (phase.kind !== 'confirming' || message.id !== phase.confirmations.id) return;
    if (message.term >= (phase.sources.get(message.group)?.term ?? 0)) phase.sources.set(message.group, message);
  }

  onCopyRequest(node: number, request: CopyRequest): void {
    const { group, id, purpose } = request;
    const replica = this.#options.find(group);
    if (replica === undefined) return;
    this.poll();
    if (purpose === 'discard' && !this.#prepareForDiscard(node, id, replica)) return;
    const confirmation = this.confirmCopy(request);
    if (confirmation === undefined) return;
    this.#options.controlMessages.send(node, confirmation);
    replica.applyNow(); // if the confirmed index is too low, the peer asks again and needs a higher one
  }

  /**
   * Returns undefined unless a member on this node has the group's data, in a store that is intact and will be kept.
   */
  confirmCopy({ group, id, purpose }: CopyRequest): CopyConfirmation | undefined {
    const local = this.#options.find(group);
    if (local === undefined || !local.damage.isIntact || local.isDiverged || this.#isDiscardPlanned) return undefined;
    const { replicaId: replica, appliedIndex: index, conf, latestConf } = local;
    const range = this.#options.storage.stateMachine.keyRange(group);
    if (range === null || index === 0 || !conf.members.has(replica)) return undefined;
    if (purpose === 'lastCopy' && !this.#scrubber.verify(local, id)) return undefined;
    return {
      type: 'copyConfirmation',
      group,
      id,
      replica,
      index,
      end: toLatin1(range.end),
      system: range.system,
      ...nodesOfConf(latestConf),
    };
  }

  /**
   * Starts a scrub for a peer's discard, and sends `DiscardSources` if the replica leads. Returns true once this node
   * has read all its data, after the peer's request first arrived. Reading only the requested shard would not suffice,
   * because the shard may split in between.
   */
  #prepareForDiscard(node: number, id: number, replica: Replica): boolean {
    const { clock, controlMessages } = this.#options;
    const isNew = this.#discardIds.get(node) !== id;
    this.#discardIds.set(node, id);
    if (isNew) this.#restartRemovals();
    if (isNew || clock.now() - (this.#scrubber.finishedAt ?? clock.now()) > SCRUB_LIFETIME_MS) this.#scrubber.restart();
    const sources = discardSourcesOf(replica, id, node);
    if (sources !== undefined) controlMessages.send(node, sources);
    return this.#scrubber.finishedAt !== undefined && this.#maySupply(node, replica);
  }
}

/**
 * Returns the leader's response to `node`, or undefined if the replica does not lead or has to commit an entry first.
 *
 * A damaged store accepts no snapshot. If a voter needs one, the leader may thus commit nothing until that voter has
 * discarded its store, and so responds without a commit. It responds to every node, not only to that voter, because two
 * nodes could otherwise wait for each other: each needs a snapshot in one group, and a response in the group in which
 * the other node needs a snapshot.
 *
 * Until this leader has committed an entry, an earlier leader's entry that ends a joint configuration might still
 * commit, and remove the outgoing voters. They are therefore not named as sources, unless `node` cannot have confirmed
 * its copy for their removal, or the removal cannot have begun. Any other removed replica would be retained.
 */
function discardSourcesOf(replica: Replica, id: number, node: number): DiscardSources | undefined {
  const { groupId: group, term, termStartIndex, commitIndex, latestConf, conf } = replica;
  if (termStartIndex === undefined) return undefined;
  const hasCommittedInTerm = commitIndex >= termStartIndex;
  const needsSnapshot = (member: number): boolean => replica.needsSnapshot(member);
  if (!hasCommittedInTerm && !latestConf.allVoters.some(needsSnapshot)) return undefined;
  if (node === nodeOf(replica.replicaId) && mustSendSnapshotFirst(replica)) return undefined;
  // A member that needs a snapshot lacks a compacted entry, and so any configuration after the committed one.
  const mayQuorumHaveConf = latestConf.voteResult((voter) => !needsSnapshot(voter)) === 'won';
  const mayHaveConfirmedEnd = isJoint(conf) || (mayQuorumHaveConf && !needsSnapshot(replicaOnNode(conf, node)));
  const voters = hasCommittedInTerm || !mayHaveConfirmedEnd ? latestConf.allVoters : latestConf.voters;
  const members = [...new Set([...voters, ...latestConf.learners])];
  return {
    type: 'discardSources',
    group,
    id,
    term,
    index: Math.max(1, Math.min(termStartIndex, commitIndex)),
    members,
  };
}

// SAFETY: a leader discards its store while it has uncommitted entries, and a voter needs a snapshot from it.
// Claim:   the rebuild, which waits for the commit of the leader's last entry, does not wait for that snapshot.
// Why:     the leader keeps its store unless it forms a quorum with undamaged voters that take its entries. They commit
//          its whole log, and one of them can then lead. Waiting for a log without uncommitted entries instead would
//          never end under constant writes. A damaged voter is no reason to wait: it is rebuilt from any peer, and may
//          be waiting for this node's discard in another group.
// Assumes: that quorum lasts until the entries are committed. Otherwise the rebuild may wait for the missing voter to
//          return. No data is lost either way, because that depends only on the confirmations.
// Tested:  test/sim/scenarios/stale-store.test.ts, test/sim/scenarios/quorum-after-refusal.test.ts
/** Returns whether a leader must keep its store. */
function mustSendSnapshotFirst(leader: Replica): boolean {
  const { replicaId, commitIndex, lastIndex, latestConf, damage } = leader;
  const needsLeader = (voter: number): boolean => leader.needsSnapshot(voter) && !damage.affects(voter);
  const takesEntries = (voter: number): boolean =>
    voter === replicaId || (leader.isCaughtUp(voter) && !isUnhealthy(leader.healthOf(voter)) && !damage.affects(voter));
  if (commitIndex === lastIndex || !latestConf.allVoters.some(needsLeader)) return false;
  return latestConf.voteResult(takesEntries) !== 'won';
}

function dataStateOf({ reason, isReadOnly, stopped }: DamageRecord, group: number): DataState {
  if (reason === null) return { kind: 'intact' };
  return isReadOnly || group in stopped
    ? { kind: 'stopped', lastObservableIndex: stopped[group] }
    : { kind: 'damaged' };
}

/** A new shard replica has an empty log until its first snapshot. */
function hasHadState({ groupId, lastIndex }: Replica): boolean {
  return groupId === META_GROUP || lastIndex > 0;
}

function loseState(replica: Replica): void {
  if (hasHadState(replica)) replica.damage.setState({ kind: 'missing', lastIndex: replica.lastIndex });
}

function isMissing({ damage }: Replica): boolean {
  return damage.state.kind === 'missing';
}
