import { type BackoffOptions, backoffMs } from '../../base/backoff.js';
import type { Clock } from '../../base/clock.js';
import { EraftError } from '../../base/errors.js';
import type { DamageNotice } from '../../proto/control-messages.js';
import type { IncomingMessage } from '../../proto/peer-frames.js';
import { nodeOf } from '../../proto/replica-ids.js';
import type { Message, ReplicaId } from '../../raft/messages.js';
import type { ProgressStatus } from '../../raft/progress.js';
import type { RaftNode } from '../../raft/raft-node.js';
import type { Storage } from '../../storage/index.js';
import { isUnhealthy } from '../disk-health.js';
import type { LogCompactorOptions } from '../log/compaction.js';

/** Damage notices and their replies are repeated, and count for this long. */
export const NOTICE_LIFETIME_MS = 2_000;
/** For this long after a start, an intact peer may merely not have connected yet. */
const CONNECT_WAIT_MS = 5_000;
/**
 * After it has given up the leadership, a replica waits before it hands over to a damaged voter for its longer log.
 * That log may turn out not to match the lagging follower's, and the voter then hands the leadership back each time.
 */
const HANDOVER_BACKOFF: BackoffOptions = { initialMs: 10_000, maxMs: 600_000 };
/** A replica that applies nothing takes entries until the node's logs reach this multiple of their limit. */
const BACKLOG_LIMIT_FACTOR = 2;
/**
 * A replica that waits for a snapshot, and that no quorum needs, stops taking entries once the node's logs exceed this
 * part of the disk's room.
 */
const BACKLOG_ROOM_FRACTION = 1 / 32;

export type DataState =
  | { readonly kind: 'intact' }
  /** The node's store has a damaged file. The replica still applies entries. */
  | { readonly kind: 'damaged' }
  /** The replica cannot apply its next entry. See `DamageRecord.stopped` for the index, which may be unknown. */
  | { readonly kind: 'stopped'; readonly lastObservableIndex: number | undefined }
  /** The replica has only its log, which ended at `lastIndex` when the state was lost. */
  | { readonly kind: 'missing'; readonly lastIndex: number }
  /** A leader has contradicted committed entries. The replica takes no part in its group. */
  | { readonly kind: 'conflict'; readonly description: string };

/** What all replicas of a node share. */
interface NodeOptions extends Pick<LogCompactorOptions, 'logger' | 'logUsage'> {
  readonly storage: Pick<Storage, 'damage'>;
  readonly clock: Clock;
  readonly roomBytesOf: (node: number) => number;
}

interface ReplicaDamageOptions {
  readonly groupId: number;
  readonly raft: RaftNode;
  readonly isConnected: (member: ReplicaId) => boolean;
  readonly isDiverged: (member: ReplicaId) => boolean;
  readonly cannotSendSnapshotTo: (member: ReplicaId) => boolean;
  readonly onStateChange: (state: DataState, hasStoppedApplying: boolean) => void;
}

/** The condition of one replica's data and of its peers' data, and what the replica may do in that condition. */
export class ReplicaDamage {
  /** Changed through `setState`, except by the snapshot that replaces a missing state. */
  state: DataState = { kind: 'intact' };
  /** Whether the replica was quarantined at the last `updateQuarantine`. */
  wasQuarantined = false;
  #wasDiverged = false;
  #handoverCount = 0;
  #nextHandoverAt = Number.NEGATIVE_INFINITY;
  readonly #node: NodeOptions;
  readonly #options: ReplicaDamageOptions;
  readonly #startedAt: number;
  /** The last notice from each node. Created on first use. */
  #notices: Map<number, DamageNotice & { readonly receivedAt: number }> | undefined;

  constructor(node: NodeOptions, options: ReplicaDamageOptions) {
    this.#node = node;
    this.#options = options;
    this.#startedAt = node.clock.now();
  }

  setState(state: DataState): void {
    const { state: previous, canApply: couldApply } = this;
    this.state = state;
    if (state.kind === previous.kind) return;
    if (previous.kind === 'intact') this.#handoverCount = 0;
    if (state.kind === 'conflict') {
      const fields = { event: 'committed-entries-lost', group: this.#options.groupId, description: state.description };
      this.#node.logger.error('the leader has lost committed entries; this replica stops and keeps its data', fields);
    }
    this.#options.onStateChange(state, couldApply && !this.canApply);
  }

  onNotice(node: number, notice: DamageNotice): void {
    this.#notices ??= new Map();
    this.#notices.set(node, { ...notice, receivedAt: this.#node.clock.now() });
  }

  /** Returns undefined unless the member currently reports damage. */
  noticeOf(member: ReplicaId): DamageNotice | undefined {
    const notice = this.#notices?.get(nodeOf(member));
    return notice && this.#node.clock.now() - notice.receivedAt < NOTICE_LIFETIME_MS ? notice : undefined;
  }

  /** Returns whether a member, which may be this replica, is known to have damaged or missing data. */
  affects(member: ReplicaId): boolean {
    return member === this.#options.raft.id ? !this.isIntact : this.noticeOf(member) !== undefined;
  }

  get isIntact(): boolean {
    return this.state.kind === 'intact';
  }

  get hasConflict(): boolean {
    return this.state.kind === 'conflict';
  }

  get canApply(): boolean {
    return this.isIntact || this.state.kind === 'damaged';
  }

  get hasUsableState(): boolean {
    return this.canApply || this.state.kind === 'stopped';
  }

  /** A damaged replica serves what it can read only if no other voter can do better. */
  get mayServe(): boolean {
    return this.isIntact || (this.hasUsableState && !this.#hasIntactVoter);
  }

  /** False for a member that is damaged, has diverged, or is about to discard its store. */
  isUsableSource(member: ReplicaId): boolean {
    return !this.affects(member) && !this.#options.isDiverged(member);
  }

  /** True for a connected member that has diverged, and reports no damage. */
  isDivergedButUndamaged(member: ReplicaId): boolean {
    const { raft, isConnected, isDiverged } = this.#options;
    return isDiverged(member) && !this.affects(member) && (member === raft.id || isConnected(member));
  }

  get hasQuorumWithoutSelf(): boolean {
    const { raft, isConnected } = this.#options;
    return (
      raft.conf.voteResult((id) => id !== raft.id && isConnected(id) && this.noticeOf(id)?.hasState !== false) === 'won'
    );
  }

  /**
   * A damaged or diverged leader may be unable to send a snapshot. This ends its leadership if another voter can bring
   * a follower up to date instead. Called on each tick.
   */
  handOverIfBlocking(): void {
    const { raft } = this.#options;
    if (raft.role !== 'leader' || this.isUsableSource(raft.id)) return;
    if (this.#isBlockingQuorum) raft.stepDown();
    else if (!this.#tryTransferToLongerLog()) return;
    this.#nextHandoverAt = this.#node.clock.now() + backoffMs(HANDOVER_BACKOFF, this.#handoverCount++);
  }

  #tryTransferToLongerLog(): boolean {
    const { raft } = this.#options;
    return raft.conf.voters.some((id) => this.#shouldLeadForItsLog(id) && raft.transferLeadershipTo(id));
  }

  /**
   * True if this leader needs to send a snapshot before it can commit, and a possible transferee has acknowledged its
   * whole log. A leadership transfer cannot help then, because it waits until the log is committed.
   */
  get #isBlockingQuorum(): boolean {
    const { raft, isConnected } = this.#options;
    if (!this.#hasQuorum) return false;
    const { conf } = raft;
    const takesEntries = (id: ReplicaId) =>
      id === raft.id || (isConnected(id) && raft.isCaughtUp(id) && !isUnhealthy(raft.healthOf(id)));
    const mayLead = (id: ReplicaId) =>
      id !== raft.id && takesEntries(id) && this.mayBeTransferee(id) && raft.hasAcknowledged(id, raft.lastIndex);
    return (
      conf.voteResult(takesEntries) !== 'won' &&
      conf.allVoters.some((id) => isConnected(id) && raft.needsSnapshot(id)) &&
      conf.allVoters.some(mayLead)
    );
  }

  /**
   * A damaged member may take over the leadership if it has entries that an intact follower needs. It also may if it
   * has a state and this replica has none, unless an intact follower could then no longer catch up.
   */
  mayBeTransferee(member: ReplicaId): boolean {
    if (this.#options.isDiverged(member)) return false;
    const notice = this.noticeOf(member);
    if (notice === undefined || this.#shouldLeadForItsLog(member)) return true;
    // A follower whose position is still unknown counts too, because its `match` is zero.
    const wouldNeedSnapshot = ({ state, match }: ProgressStatus) =>
      state !== 'snapshot' && match + 1 < notice.firstIndex;
    return notice.hasState && !this.hasUsableState && !this.#intactFollowers.some(wouldNeedSnapshot);
  }

  /**
   * Returns whether a damaged member should lead, because it still has entries that an intact follower needs. This
   * leader has compacted them and cannot send a snapshot instead, and no intact voter can lead. That follower may have
   * the last intact copy, which can rebuild the others only after it has caught up.
   */
  #shouldLeadForItsLog(member: ReplicaId): boolean {
    const { raft, cannotSendSnapshotTo } = this.#options;
    const notice = this.noticeOf(member);
    if (notice === undefined || this.isUsableSource(raft.id)) return false;
    if (this.#node.clock.now() < this.#nextHandoverAt) return false;
    const intact = this.#intactFollowers;
    if (intact.some(({ id, state }) => raft.conf.voters.includes(id) && state !== 'snapshot')) return false;
    // `match` stays zero for a follower that has only rejected appends, but `next` shows where its log ends. After a
    // forced snapshot it is the reverse, because no append was sent that could have corrected `next`.
    const isOnlyInMembersLog = (index: number) => notice.firstIndex <= index && index < raft.firstIndex;
    const needsMembersLog = ({ match, next }: ProgressStatus) =>
      isOnlyInMembersLog(next) || (match > 0 && isOnlyInMembersLog(match + 1));
    return intact.some((follower) => needsMembersLog(follower) && cannotSendSnapshotTo(follower.id));
  }

  /** On a damaged or diverged leader, the progress of the intact voters and learners that are able to take entries. */
  get #intactFollowers(): readonly ProgressStatus[] {
    const { raft, isConnected } = this.#options;
    const takesEntries = ({ id, active }: ProgressStatus) =>
      active && isConnected(id) && !isUnhealthy(raft.healthOf(id));
    return raft.progress().filter((member) => this.isUsableSource(member.id) && takesEntries(member));
  }

  get #hasIntactVoter(): boolean {
    const { raft, isConnected } = this.#options;
    return raft.conf.voters.some(
      (id) => id !== raft.id && isConnected(id) && this.isUsableSource(id) && !raft.needsSnapshot(id),
    );
  }

  // SAFETY: a snapshot replaces a lost state, and the entries after it are applied from the log.
  // Claim:   the node applies no entry twice, so no split creates a replica that the node has, or has removed.
  // Why:     each applied entry was in the log when the state was lost. It is committed, so it was not truncated since.
  //          The snapshot covers all such entries.
  // Tested:  test/sim/scenarios/store-damage.test.ts
  /** The lowest index of a snapshot that can replace the missing state. Infinity if the state is not missing. */
  get snapshotIndexMin(): number {
    if (this.state.kind !== 'missing') return Number.POSITIVE_INFINITY;
    return Math.max(1, Math.min(this.state.lastIndex, this.#options.raft.lastIndex));
  }

  /**
   * A replica that applies nothing cannot compact its log, so it eventually stops taking entries. It always takes the
   * first one of a term, without which the leader might commit nothing, and so could not supply a snapshot.
   */
  isBacklogFull({ message, start, end }: IncomingMessage): boolean {
    const { raft } = this.#options;
    if (this.canApply || end === start || raft.termAt(raft.lastIndex) !== message.term) return false;
    // Entries that the snapshot will replace must not take the space that it needs.
    const isCrowding = this.#node.logUsage.bytes > BACKLOG_ROOM_FRACTION * this.#node.roomBytesOf(nodeOf(raft.id));
    if (isCrowding && raft.leaderCommit > raft.lastIndex && !this.hasUsableState && this.hasQuorumWithoutSelf)
      return true;
    return this.#node.logUsage.bytes > BACKLOG_LIMIT_FACTOR * this.#node.logUsage.limitBytes;
  }

  /** Checks the entries that a message names. Returns whether the replica has a conflict. */
  stopIfContradicted(message: Message): boolean {
    if (message.type !== 'append' && message.type !== 'snapshot') return false;
    this.checkLeaderEntry(message.from, message.term, message.index, message.logTerm);
    if (message.type === 'append' && message.index < this.#options.raft.commit)
      for (const { index, term } of message.entries) this.checkLeaderEntry(message.from, message.term, index, term);
    return this.hasConflict;
  }

  // SAFETY: a leader lacks committed entries, because a disk has lost synced writes. Raft assumes that none does.
  // Claim:   a replica that notices this keeps its entries and its state, which may be the only copy of those writes.
  // Why:     from then on it drops all Raft messages, so it neither truncates its log nor installs a snapshot. It is
  //          not deleted when its group removes it, and the conflict is stored, so that a restart changes nothing.
  // Assumes: no discard of the store has been decided yet. That discard continues, and only the entries are kept.
  // Tested:  test/sim/scenarios/store-damage.test.ts
  /** Stops this replica if the entry (`index`, `term`) in the log of `leader` contradicts a committed one. */
  checkLeaderEntry(leader: ReplicaId, leaderTerm: number, index: number, term: number): void {
    const { groupId, raft } = this.#options;
    if (this.hasConflict || !raft.hasLostCommitted(leader, leaderTerm, index, term)) return;
    const description = `entry ${index} has term ${term} on node ${nodeOf(leader)}, but node ${nodeOf(raft.id)} has committed other entries, up to entry ${raft.commit} of term ${raft.termAt(raft.commit)}`;
    this.#node.storage.damage.recordConflict(groupId, description);
    this.setState({ kind: 'conflict', description });
  }

  /** Reports a change of the quarantine, and makes a quarantined leader hand over as soon as a follower can lead. */
  updateQuarantine(listener: { onQuarantined(): void } | null): void {
    const { groupId, raft } = this.#options;
    const isDiverged = this.#options.isDiverged(raft.id);
    const isQuarantined = isDiverged || !this.mayServe;
    if (isQuarantined && raft.role === 'leader' && raft.transferee === 0) raft.transferLeadership();
    if (isQuarantined && !this.wasQuarantined) listener?.onQuarantined();
    this.wasQuarantined = isQuarantined;
    if (isDiverged === this.#wasDiverged) return;
    this.#wasDiverged = isDiverged;
    const fields = { node: nodeOf(raft.id), group: groupId };
    if (isDiverged) this.#node.logger.error(this.quarantineError().message, fields);
    else this.#node.logger.info('the replica agrees with a quorum again', fields);
  }

  /** The error for a request that only this replica's data could serve, while it is quarantined. */
  quarantineError(): EraftError {
    const { groupId: shard, raft, isDiverged } = this.#options;
    if (!isDiverged(raft.id)) return this.readError();
    const node = nodeOf(raft.id);
    const summary = `the data of shard ${shard} on node ${node} differs from that of the other replicas, and is not served`;
    return new EraftError('ERAFT_UNAVAILABLE', `${summary}. Rebuild it: eraft shard rebuild ${shard} ${node}`);
  }

  /** Returns the error for a read that the damage has prevented. It is retryable if another replica can serve it. */
  readError(): EraftError {
    const isConnecting = !this.#hasQuorum && this.#node.clock.now() - this.#startedAt < CONNECT_WAIT_MS;
    return this.#error('cannot read the requested keys', isConnecting || this.#hasIntactVoter || !this.hasUsableState);
  }

  /** A leader without a quorum cannot know that no intact replica is serving the shard. */
  writeError(): EraftError {
    return this.#error('accepts no writes', !this.#hasQuorum || !this.mayServe);
  }

  get #hasQuorum(): boolean {
    const { raft, isConnected } = this.#options;
    return raft.conf.voteResult((id) => id === raft.id || isConnected(id)) === 'won';
  }

  #error(effect: string, isRetryable: boolean): EraftError {
    const { groupId, raft } = this.#options;
    const summary = `shard ${groupId} ${effect} on node ${nodeOf(raft.id)}, whose data is damaged`;
    if (isRetryable) return new EraftError('ERAFT_UNAVAILABLE', `${summary}. Retry, to reach another replica`);
    const advice = 'No intact replica is available. eraft doctor and the status name the damaged key range';
    return new EraftError('ERAFT_DATA_DAMAGED', `${summary}. ${advice}`, { outcome: 'not-applied' });
  }
}
