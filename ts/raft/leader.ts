import { invariant } from '../base/invariant.js';
import { CatchUpLimiter } from './catch-up-limiter.js';
import { CheckQuorumTimer } from './check-quorum.js';
import type { RaftConfig } from './config.js';
import { Majority, type Members, type RaftConfiguration } from './configuration.js';
import {
  type Append,
  type AppendReply,
  EMPTY,
  type Health,
  type Heartbeat,
  type HeartbeatReply,
  type Message,
  type ReplicaId,
  type SnapshotMessage,
} from './messages.js';
import { type Progress, type ProgressStatus, ProgressTracker } from './progress.js';
import type { RaftLog } from './raft-log.js';
import { type ReadIndexResult, ReadRounds } from './read-only.js';
import type { ProposeResult, SnapshotPosition } from './ready.js';
import { LeadershipTransfer } from './transfer.js';

/**
 * The reason why a configuration change cannot start.
 *
 * - pending: the previous change is incomplete, or the leader has not yet committed an entry in its term. Retry later.
 * - behind: a new voter is not a learner yet, or has not caught up. Retry later.
 * - no-quorum: fewer than a majority of the target voters can acknowledge entries.
 */
export type ConfChangeRejection = 'pending' | 'behind' | 'no-quorum';

/**
 * The state of a leader for one term: follower progress, commit, reads and leadership transfer.
 *
 * Handling an input only updates state. Messages are built by `sendMessages`, which runs once per Ready. All proposals
 * of one event-loop turn therefore share an append, and every message carries the latest commit index.
 */
export class LeaderState {
  readonly term: number;
  readonly reads: ReadRounds;
  readonly #config: RaftConfig;
  readonly #log: RaftLog;
  readonly #catchUpLimiter: CatchUpLimiter;
  readonly #checkQuorum: CheckQuorumTimer;
  readonly #transfer: LeadershipTransfer;
  readonly #followers: ProgressTracker;
  #compactionLimit: number;
  #snapshotRequests: ReplicaId[] = []; // Followers to list in the next `Ready.needSnapshot`.
  #mayHaveMessages = true;
  /** A follower that lacks this commit index, and gets no append, is sent a heartbeat with it. */
  #announcedCommit = 0;
  #heartbeatElapsed = 0;
  #confUncommitted: boolean; // True while the latest configuration is uncommitted.

  /** The log must not yet contain an entry of `term`. */
  constructor(
    config: RaftConfig,
    log: RaftLog,
    term: number,
    compactionLimit: number,
    onReadResult: (result: ReadIndexResult) => void,
  ) {
    invariant(
      log.lastTerm < term,
      'a new leader must have no entries of its term: last term, term',
      log.lastTerm,
      term,
    );
    // SAFETY: after a restart, the commit index from disk may be lower than the index of the oldest known
    // configuration. That configuration's entry is committed, so every leader has it (Raft paper, §5.4.3), and the
    // commit index may advance to it.
    // It must advance now, because the leader sends no snapshot from before that entry, and a snapshot covers only
    // committed entries. Otherwise a quorum that depends on a follower that needs a snapshot could never form.
    // Tested:  test/unit/raft/safety-rules.test.ts
    if (log.confs.firstIndex <= log.last) log.commitTo(log.confs.firstIndex);
    this.term = term;
    this.#config = config;
    this.#log = log;
    this.#compactionLimit = compactionLimit;
    this.#followers = new ProgressTracker(config, log);
    this.reads = new ReadRounds(config.id, term, log, this.#followers, onReadResult);
    this.#catchUpLimiter = new CatchUpLimiter(config, log, this.#followers);
    this.#confUncommitted = log.confs.index > log.commit;
    this.#checkQuorum = new CheckQuorumTimer(config.electionTicks);
    this.#transfer = new LeadershipTransfer(config.electionTicks);
  }

  /** Whether `sendMessages` may have something to send. */
  get mayHaveMessages(): boolean {
    return this.#mayHaveMessages;
  }

  /**
   * The index up to which followers may compact their logs, because all members have those entries. Members that lag by
   * more than `catchUpBytesMax` or need a snapshot are not counted. Never decreases.
   */
  get compactionLimit(): number {
    return this.#compactionLimit;
  }

  /**
   * The index up to which the leader may compact its own log. Unlike `compactionLimit`, it can decrease: when a
   * follower that lagged too far to be counted is counted again.
   */
  get localCompactionLimit(): number {
    return Math.min(this.#compactionLimit, this.#followers.minRetainedMatch());
  }

  /**
   * Whether an entry of this term is committed. Only then is the commit index known to cover all entries that earlier
   * leaders committed.
   */
  get hasCommittedInTerm(): boolean {
    return this.#log.termAt(this.#log.commit) === this.term;
  }

  /** Whether `timeoutNow` has been sent for the leadership transfer in progress. */
  get sentTimeoutNow(): boolean {
    return this.#transfer.sentTimeoutNow;
  }

  /** Returns whether a follower is reachable and close to the end of the log. */
  isCaughtUp(id: ReplicaId): boolean {
    const follower = this.#followers.get(id);
    return follower?.state === 'replicate' && follower.reachable && !this.#catchUpLimiter.isFarBehind(follower.match);
  }

  /** The target of the leadership transfer in progress, or zero if there is none. */
  get transferee(): ReplicaId {
    return this.#transfer.transferee;
  }

  /**
   * Starts a leadership transfer to a caught-up follower, unless one is in progress. Returns false if no follower is
   * eligible, or if the backoff after a failed transfer has not elapsed.
   *
   * @param worstHealth - The worst health that the transferee may have.
   * @param leaderHealth - The transfer does not wait for the leader's own disk if that is stalled.
   * @param requiredId - The only acceptable transferee, or zero to choose the healthiest follower.
   */
  transferLeadership(
    worstHealth: Health,
    leaderHealth: Health,
    ignoreBackoff = false,
    requiredId: ReplicaId = 0,
  ): boolean {
    if (this.#transfer.transferee !== 0) return true;
    const to = this.#chooseTransferee(worstHealth, ignoreBackoff, requiredId);
    if (to === 0) return false;
    this.#transfer.begin(to, leaderHealth === 'stalled');
    this.#mayHaveMessages = true;
    return true;
  }

  /** Returns the follower that `transferLeadership` would choose, or zero if there is none. */
  #chooseTransferee(worstHealth: Health, ignoreBackoff: boolean, requiredId: ReplicaId): ReplicaId {
    if (!ignoreBackoff && !this.#transfer.backoffElapsed) return 0;
    const { voters } = this.#log.confs.current;
    const isEligible = (follower: Progress) =>
      (requiredId === 0 || follower.id === requiredId) &&
      voters.includes(follower.id) &&
      this.#config.mayBeTransferee?.(follower.id) !== false &&
      follower.state === 'replicate' &&
      follower.reachable &&
      !this.#catchUpLimiter.isLagging(follower, follower.match);
    return this.#transfer.choose(this.#followers, worstHealth, isEligible);
  }

  /**
   * Returns the voters whose disks are full, if that prevents the group from committing writes. Otherwise returns an
   * empty list.
   */
  blockingFullDisks(leaderHealth: Health): readonly ReplicaId[] {
    return this.#followers.blockingFullDisks(leaderHealth);
  }

  healthOf(id: ReplicaId): Health {
    return this.#followers.get(id)?.health ?? 'healthy';
  }

  /** Appends an entry, and returns its index or the reason for rejecting it. See `RaftNode.propose`. */
  propose(bytes: number, exemptBytes = 0): ProposeResult {
    // A removed leader may step down before it has sent the entry, whose outcome would then be unknown to its client.
    if (this.#transfer.sentTimeoutNow || this.isRemoved) return { rejected: 'not-leader' };
    const uncommitted = this.#log.uncommittedBytes - exemptBytes;
    // An entry that is larger than the limit is accepted once nothing else is uncommitted.
    if (uncommitted > 0 && uncommitted + bytes > this.#config.uncommittedBytesMax)
      return { rejected: 'uncommitted-limit' };
    const index = this.#log.append(this.term, bytes);
    this.#catchUpLimiter.onLogGrew(bytes);
    this.onLogChanged();
    return { index };
  }

  // SAFETY: a leader starts a change only if no other is in progress, and only after it has committed an entry in its
  // own term. This is Ongaro's 2015 correction to §4.1 of the Raft thesis; without it, two leaders can each commit a
  // change that the other has never seen.
  // Claim:   a leader that starts a change has every committed configuration, and changes never overlap.
  // Why:     once an entry of its own term is committed, the leader's commit index covers all earlier commits. If the
  //          latest configuration in its log is committed and not joint, no newer one can be committed elsewhere.
  // Tested:  transcripts/members-rejected-changes.txt, members-new-leader.txt; test/sim/kv/membership.test.ts
  /** Returns the first configuration of a change to `target`, or the reason why the change cannot start now. */
  planConfChange(target: Members): RaftConfiguration | ConfChangeRejection {
    const { hasCommittedInTerm } = this;
    const { confs, commit } = this.#log;
    if (!hasCommittedInTerm || confs.index > commit || confs.current.isJoint) return 'pending';
    const newVoters = target.voters.filter((voter) => !confs.current.voters.includes(voter));
    if (!newVoters.every((voter) => this.isCaughtUp(voter))) return 'behind';
    // The change takes effect at once, and only the new quorum could undo it. So count only voters that have responded
    // to this leader and can take entries now. `reachable` alone is initially true, and a snapshot may never arrive.
    const canAcknowledge = (voter: ReplicaId) => {
      const follower = this.#followers.get(voter);
      if (follower === undefined) return voter === this.#config.id;
      return follower.reachable && follower.positionKnown && follower.state !== 'snapshot';
    };
    if (new Majority(target.voters).voteResult(canAcknowledge) !== 'won') return 'no-quorum';
    return confs.current.transitionTo(target);
  }

  /** Returns the configuration that leaves the joint one, once that is committed, and null otherwise. */
  planLeaveJoint(): RaftConfiguration | null {
    if (!this.hasCommittedInTerm) return null;
    const { confs, commit } = this.#log;
    return confs.current.isJoint && confs.index <= commit ? confs.current.leaveJoint() : null;
  }

  /** Appends a configuration entry, which takes effect immediately. Returns its index. */
  proposeConf(bytes: number, conf: RaftConfiguration): number {
    invariant(
      this.hasCommittedInTerm && this.#log.confs.index <= this.#log.commit,
      'a configuration must follow a committed one, and a commit in this term: previous, commit',
      this.#log.confs.index,
      this.#log.commit,
    );
    const index = this.#log.append(this.term, bytes, conf);
    this.#confUncommitted = true;
    this.#followers.syncWithConfiguration();
    this.reads.askAllVoters();
    this.onLogChanged();
    return index;
  }

  /** Whether the latest configuration and an entry of this term are committed, and this leader is not a voter. */
  get isRemoved(): boolean {
    const { confs, commit } = this.#log;
    return confs.index <= commit && !confs.current.isVoter(this.#config.id) && this.hasCommittedInTerm;
  }

  /** Called after entries were appended or compacted, and after `RaftConfig.commitLimit` was raised. */
  onLogChanged(): void {
    this.#mayHaveMessages = true;
    this.#maybeCommit();
  }

  onLogDurable(): void {
    this.#maybeCommit();
  }

  get hasUnannouncedCommit(): boolean {
    return this.#log.commit > this.#announcedCommit && !this.#followers.isEmpty;
  }

  announceCommit(): void {
    this.#announcedCommit = this.#log.commit;
    for (const follower of this.#followers) this.#mayHaveMessages ||= follower.needsCommitUpdate(this.#announcedCommit);
  }

  /** Whether an entry or a read is waiting for a quorum. */
  get awaitsQuorum(): boolean {
    return this.#log.commit < this.#log.last || this.reads.oldestUnconfirmedRound !== undefined;
  }

  /** Returns a description of how the reply violates the protocol, or undefined if it does not. */
  validateReply(m: AppendReply | HeartbeatReply): string | undefined {
    const { session, from } = m;
    const { lastSession } = this.#followers;
    if (session > lastSession) return `the reply has session ${session}, but the latest session is ${lastSession}`;
    // `onReply` ignores a reply from a stale session.
    if (this.#followers.get(from)?.session !== session) return undefined;
    const index = m.type === 'appendReply' && !m.granted ? m.prevIndex : m.index;
    return index > this.#log.last ? `the reply has index ${index}, but the log ends at ${this.#log.last}` : undefined;
  }

  onReply(m: AppendReply | HeartbeatReply): void {
    const follower = this.#followers.get(m.from);
    if (follower === undefined || follower.session !== m.session) return; // A non-member, or a stale session.
    follower.markActive();
    this.#followers.updateHealth(follower, m.health);
    if (m.type === 'heartbeatReply') {
      this.#onAcknowledged(follower, m.index);
      follower.onHeartbeatReply();
    } else if (m.granted) {
      this.#onAcknowledged(follower, m.index);
      follower.onAppendAccepted();
    } else {
      // For a hint in the compacted part of the log, the search returns the end of that part. The lower hint is kept,
      // so that `next` shows which entries the follower needs. A leader whose store is damaged, and which thus cannot
      // send a snapshot, uses `next` to find a voter that still has them (ts/multiraft/damage/replica-damage.ts).
      const matchHint = Math.min(m.hintIndex, this.#log.findConflictByTerm(m.hintIndex, m.hintTerm));
      follower.onAppendRejected(m.prevIndex, matchHint);
    }
    this.#mayHaveMessages ||= !this.#needsNothing(follower) || this.#transfer.transferee !== 0;
  }

  /** Returns whether the follower has been sent all entries and the commit index, so that its reply needs no Ready. */
  #needsNothing(follower: Progress): boolean {
    if (follower.state !== 'replicate' || follower.lossSuspected) return false;
    return follower.next > this.#log.last && !follower.needsCommitUpdate(this.#announcedCommit);
  }

  /** Returns the index up to which a follower has acknowledged all entries. */
  matchIndexOf(id: ReplicaId): number {
    return this.#followers.get(id)?.match ?? 0;
  }

  /** Returns whether a follower waits for a snapshot: its next entry is compacted, or `forceSnapshot` was called. */
  needsSnapshot(id: ReplicaId): boolean {
    return this.#followers.get(id)?.state === 'snapshot';
  }

  // SAFETY: a follower is made to install a snapshot, although the log could bring it up to date.
  // Claim:   the follower replaces its state machine, and loses no entry that it has acknowledged.
  // Why:     the leader only stops sending entries, which the follower cannot tell from lost messages. The follower
  //          thus lacks the snapshot's last entry, and installs the snapshot by the usual rule (follower.ts).
  // Assumes: the caller cancels if the group cannot commit without this follower.
  // Tested:  test/sim/scenarios/consistency.test.ts
  forceSnapshot(id: ReplicaId): void {
    const follower = this.#followers.get(id);
    if (follower === undefined) return;
    if (id === this.#transfer.transferee) this.#transfer.abort();
    follower.forcedSnapshotIndex = this.#log.last + 1;
    follower.becomeSnapshot();
    this.#mayHaveMessages = true;
  }

  cancelForcedSnapshot(id: ReplicaId): void {
    const follower = this.#followers.get(id);
    if (follower !== undefined) follower.forcedSnapshotIndex = 0;
  }

  forcedSnapshotIndex(id: ReplicaId): number {
    return this.#followers.get(id)?.forcedSnapshotIndex ?? 0;
  }

  /**
   * Queues a snapshot message for a follower whose node has received the whole snapshot. Returns false if the follower
   * no longer needs a snapshot, or if the log has been compacted past this one.
   */
  offerSnapshot(id: ReplicaId, snapshot: SnapshotPosition): boolean {
    const follower = this.#followers.get(id);
    if (follower?.state !== 'snapshot' || snapshot.index < this.#log.compacted) return false;
    invariant(
      snapshot.index <= this.#log.commit,
      'a snapshot must contain only committed entries: index, commit',
      snapshot.index,
      this.#log.commit,
    );
    follower.offerSnapshot(snapshot);
    this.#mayHaveMessages = true;
    return true;
  }

  onSnapshotFailed(id: ReplicaId): void {
    const follower = this.#followers.get(id);
    if (follower?.state === 'snapshot') follower.onSnapshotFailed();
  }

  /** Returns the followers that have come to need a snapshot since the last call. */
  takeSnapshotRequests(): readonly ReplicaId[] {
    if (this.#snapshotRequests.length === 0) return EMPTY;
    const requests = this.#snapshotRequests;
    this.#snapshotRequests = [];
    return requests;
  }

  /** Called when the connection to `id` breaks. All messages in flight are presumed lost. */
  onUnreachable(id: ReplicaId): void {
    const follower = this.#followers.get(id);
    if (follower?.state === 'replicate') follower.becomeProbe();
    if (id === this.#transfer.transferee) this.#transfer.abort();
    this.reads.resend();
    this.#mayHaveMessages = true;
  }

  // SAFETY: a learner is created again, without the entries that it has acknowledged, after an undetected rollback.
  // Claim:   the leader never again counts or waits for an acknowledgement of the lost entries.
  // Why:     the follower's progress is reset, and gets a new session. Replies to earlier messages carry an older
  //          session and are ignored.
  // Assumes: the multi-Raft layer calls this before it sends that follower any further message.
  // Tested:  transcripts/follower-lost-log.txt.
  onFollowerLostLog(id: ReplicaId): void {
    if (this.#followers.get(id) === undefined) return;
    if (id === this.#transfer.transferee) this.#transfer.abort();
    this.#followers.resetProgress(id);
    this.reads.askAllVoters();
    this.#mayHaveMessages = true;
  }

  /** Advances the leader's timers. Returns false if a check-quorum window ended without responses from a quorum. */
  tick(afterPause: boolean): boolean {
    this.#heartbeatElapsed += 1;
    if (this.#heartbeatElapsed >= this.#config.heartbeatTicks) {
      this.#heartbeatElapsed = 0;
      for (const follower of this.#followers) follower.heartbeatDue = true;
      this.reads.resend();
      this.#mayHaveMessages = true;
    }
    if (this.#catchUpLimiter.tick()) this.#mayHaveMessages = true;
    // The tick in which the transfer times out also needs a Ready, because a removed leader must then step down.
    if (this.#transfer.transferee !== 0) this.#mayHaveMessages = true;
    this.#transfer.tick();
    if (!this.#checkQuorum.tick(afterPause)) return true;
    const { id } = this.#config;
    const isActive = (voter: ReplicaId) => voter === id || this.#followers.get(voter)?.active === true;
    const result = this.#log.confs.current.voteResult(isActive);
    for (const follower of this.#followers) follower.endWindow();
    // A follower that was silent for the whole window may no longer hold back the compaction limit.
    this.#maybeCommit();
    return result === 'won';
  }

  /** Sends each follower its pending entries and the commit index, and the transferee its `timeoutNow`. */
  sendMessages(send: (m: Message) => void): void {
    this.#mayHaveMessages = false;
    for (const follower of this.#followers) {
      if (this.#sendTo(follower, send)) this.#snapshotRequests.push(follower.id);
    }
    const transferee = this.#followers.get(this.#transfer.transferee);
    if (transferee === undefined || !this.#transfer.takeTimeoutNow(transferee, this.#log)) return;
    send({ type: 'timeoutNow', from: this.#config.id, to: transferee.id, term: this.term });
  }

  status(): ProgressStatus[] {
    return this.#followers.status();
  }

  #onAcknowledged(follower: Progress, index: number): void {
    invariant(index <= this.#log.last, 'an acknowledged index must be in the log: index, last', index, this.#log.last);
    const advanced = follower.acknowledge(index);
    if (follower.state === 'snapshot') {
      if (follower.match >= Math.max(this.#log.compacted, follower.forcedSnapshotIndex)) follower.becomeProbe();
      // The log was compacted past the installed snapshot, so the follower needs a newer one.
      else if (follower.match >= (follower.offeredSnapshot?.index ?? Number.POSITIVE_INFINITY))
        follower.becomeSnapshot();
    }
    if (advanced) this.#maybeCommit();
  }

  // SAFETY: the leader sends entries before its own write completes (Raft thesis, §10.2.1), and never commits an entry
  // of an earlier term by counting replicas (Raft paper, §5.4.2).
  // Claim:   a committed entry is durable on a quorum, and every later leader has it.
  // Why:     each voter, including the leader, is counted only up to its durable index. The entry at the new commit
  //          index is of the current term, so that quorum rejects any candidate that lacks it (Raft paper, §5.4.1).
  // Assumes: followers acknowledge only durable, matching entries (safety rule 2 in docs/internals/safety-rules.md),
  //          and `RaftLog.markDurable` ignores stale notifications for the leader's own log.
  // Tested:  transcripts/leader-disk-slow.txt, figure-8.txt; random.test.ts, which checks CommittedOnQuorum after every
  //          step.
  /** Advances the commit index and the compaction limit, both of which follow from the match indexes. */
  #maybeCommit(): void {
    const log = this.#log;
    const index = this.#limitCommit(this.#log.confs.current.quorumValue(this.#matchOf));
    if (index > log.commit && log.termAt(index) === this.term && log.commitTo(index)) {
      this.#mayHaveMessages = true;
      if (this.#confUncommitted && log.confs.index <= index) this.#onConfCommitted();
    }
    this.#compactionLimit = Math.max(this.#compactionLimit, this.#followers.minRetainedMatch());
  }

  #limitCommit(quorumIndex: number): number {
    const index = this.#config.commitLimit?.(quorumIndex) ?? quorumIndex;
    invariant(index <= quorumIndex, 'only entries on a quorum may commit: index, quorum index', index, quorumIndex);
    return index;
  }

  #onConfCommitted(): void {
    this.#confUncommitted = false;
    this.#followers.syncWithConfiguration();
  }

  readonly #matchOf = (id: ReplicaId): number =>
    id === this.#config.id ? this.#log.durable : (this.#followers.get(id)?.match ?? 0);

  // ---- Messages to followers

  /** Sends all messages that are due for the follower. Returns true if a snapshot should now be requested for it. */
  #sendTo(follower: Progress, send: (m: Message) => void): boolean {
    const log = this.#log;
    if (follower.state !== 'snapshot' && follower.next - 1 < log.compacted) follower.becomeSnapshot();
    const needsSnapshot = log.applied >= follower.forcedSnapshotIndex && follower.takeSnapshotRequest();
    const snapshot = follower.takeSnapshotToSend();
    if (snapshot !== null) send(this.#takeSnapshotMessage(follower, snapshot));
    while (follower.shouldSendAppend(log.last)) {
      const bytesMax = this.#catchUpLimiter.allowedBytes(follower);
      if (bytesMax === 0) break;
      send(this.#takeAppend(follower, bytesMax));
    }
    const isCommitOnly = !follower.heartbeatDue;
    if (!isCommitOnly) follower.onHeartbeatSent();
    // A follower that needs only the commit index has acknowledged all its entries, so a reply would tell nothing new.
    if (!isCommitOnly || follower.needsCommitUpdate(this.#announcedCommit))
      send(this.#takeHeartbeat(follower, isCommitOnly));
    return needsSnapshot;
  }

  /** Returns the follower's next append, and records it as in flight. */
  #takeAppend(follower: Progress, bytesMax: number): Append {
    const index = follower.next - 1;
    const last = follower.sendsEmptyAppend ? index : this.#log.lastIndexWithin(index, bytesMax);
    const logTerm = this.#log.termAt(index);
    const bytes = this.#log.bytesBetween(index, last);
    this.#catchUpLimiter.onSent(follower, index, bytes);
    follower.onAppendSent(last, bytes);
    const { from, to, term, session, commit, compactionLimit } = this.#takeHeartbeat(follower);
    return {
      type: 'append',
      from,
      to,
      term,
      session,
      commit,
      compactionLimit,
      index,
      logTerm,
      entries: [],
      last,
    };
  }

  #takeSnapshotMessage(follower: Progress, snapshot: SnapshotPosition): SnapshotMessage {
    const { from, to, term, session, commit, compactionLimit } = this.#takeHeartbeat(follower);
    const { index, term: logTerm } = snapshot;
    return { type: 'snapshot', from, to, term, session, commit, compactionLimit, index, logTerm };
  }

  /** Returns a heartbeat, whose fields the other messages reuse, and records its commit index as sent. */
  #takeHeartbeat(follower: Progress, isCommitOnly = false): Heartbeat {
    const { commit } = this.#log;
    const { id: to, session } = follower;
    follower.onCommitSent(commit);
    const { term, compactionLimit } = this;
    return { type: 'heartbeat', from: this.#config.id, to, term, session, commit, compactionLimit, isCommitOnly };
  }
}
