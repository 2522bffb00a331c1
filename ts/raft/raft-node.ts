import { DEBUG_ASSERTIONS, invariant, unreachable } from '../base/invariant.js';
import { CandidateState, voteReply } from './candidate.js';
import { type InitialState, type RaftConfig, validateRaftConfig } from './config.js';
import type { Members, RaftConfiguration } from './configuration.js';
import { FollowerState } from './follower.js';
import { HardStateTracker } from './hard-state.js';
import { type ConfChangeRejection, LeaderState } from './leader.js';
import {
  type ConfState,
  EMPTY,
  type Health,
  type LeaderMessage,
  type LogEntry,
  type Message,
  type ReadRoundMessage,
  type ReplicaId,
  type VoteRequest,
} from './messages.js';
import type { ProgressStatus } from './progress.js';
import { RaftLog } from './raft-log.js';
import type { ReadIndexResult } from './read-only.js';
import type { PersistMarker, ProposeResult, Ready, Role, SnapshotPosition } from './ready.js';
import { hasProspectiveTerm, leaderImpliedBy, replyToStaleTerm } from './term-rules.js';

/**
 * The Raft core of one replica, comparable to etcd's `RawNode`: the protocol without I/O, clock or randomness.
 *
 * Input methods only change in-memory state. Once per event-loop turn, if `hasReady()` is true, the caller
 * (ts/multiraft) calls `ready()` and performs the I/O that the result describes (see ready.ts). The core knows only the
 * index, term and encoded size of an entry, not its payload.
 *
 * This class changes roles and dispatches messages. `FollowerState`, `CandidateState` and `LeaderState` do the work of
 * each role; the first two exist in every role. A replica id of zero means "none". The numbered safety rules are in
 * docs/internals/safety-rules.md.
 */
export class RaftNode {
  readonly id: ReplicaId;
  readonly #config: RaftConfig;
  readonly #log: RaftLog;
  readonly #hardState: HardStateTracker;
  readonly #followerState: FollowerState;
  readonly #candidateState: CandidateState;
  /** Null unless this replica is the leader. */
  #leaderState: LeaderState | null = null;
  #readResults: ReadIndexResult[] = [];
  readonly #outbox = new ReadyMessages();
  #applyUpTo: number; // The highest `Ready.applyUpTo` so far.
  /** The no-op entry that was appended on winning an election, until a Ready takes it. */
  #noopEntry: LogEntry | null = null;
  #role: Role = 'follower';
  #leader: ReplicaId = 0;
  #lastLeaderTerm = 0; // The last term in which this replica was the leader.
  /** The last term that this replica ended with a leadership transfer. Zero if there is none. */
  #lastTransferTerm = 0;
  #lastTransferee: ReplicaId = 0;

  /** @throws {@link InvariantError} if the settings are invalid or the recovered state is inconsistent. */
  constructor(config: RaftConfig, initial: InitialState) {
    validateRaftConfig(config);
    const log = new RaftLog(initial);
    this.#log = log;
    this.#candidateState = new CandidateState(config, log);
    this.id = config.id;
    this.#config = config;
    this.#hardState = new HardStateTracker(initial.hardState);
    this.#followerState = new FollowerState(this.#log, this.id, this.term, initial.compactedIndex);
    this.#applyUpTo = initial.appliedIndex;
  }

  // ---- State

  get role(): Role {
    return this.#role;
  }

  get term(): number {
    return this.#hardState.term;
  }

  /** The leader of the current term, or zero if no leader is known. */
  get leader(): ReplicaId {
    return this.#leader;
  }

  /** This replica's disk health. A less healthy replica campaigns later, and may give up leadership. */
  get health(): Health {
    return this.#candidateState.health;
  }

  /** Whether a snapshot is currently replacing the state machine and the log. */
  get installing(): boolean {
    return this.#followerState.installing;
  }

  /** The highest index that is known to be committed, even if the local log does not reach it yet. */
  get leaderCommit(): number {
    return Math.max(this.#followerState.leaderCommit, this.#log.commit);
  }

  /** The latest configuration in the log, which may be uncommitted. */
  get conf(): RaftConfiguration {
    return this.#log.confs.current;
  }

  /** The log index from which `conf` applies. */
  get confIndex(): number {
    return this.#log.confs.index;
  }

  get confIsCommitted(): boolean {
    return this.#log.confs.index <= this.#log.commit;
  }

  // ---- Log

  get commit(): number {
    return this.#log.commit;
  }

  /** The index of the first entry in the log, or of the next entry if the log is empty. */
  get firstIndex(): number {
    return this.#log.compacted + 1;
  }

  get lastIndex(): number {
    return this.#log.last;
  }

  /** The index of the last entry that is durable locally. */
  get durableIndex(): number {
    return this.#log.durable;
  }

  /** Increases whenever entries are replaced. An index and term from an earlier epoch must be checked again. */
  get epoch(): number {
    return this.#log.epoch;
  }

  /** The total encoded size of all entries in the log. */
  get logBytes(): number {
    return this.bytesAfter(0);
  }

  /** Returns the total encoded size of the entries after `index`. */
  bytesAfter(index: number): number {
    const { compacted, last } = this.#log;
    return index < last ? this.#log.bytesBetween(Math.max(index, compacted), last) : 0;
  }

  /**
   * The highest index that can be compacted without making a follower need a snapshot. Followers that lag by more than
   * `catchUpBytesMax` are not counted, so on the leader the limit can decrease when one of them is counted again.
   */
  get compactionLimit(): number {
    return this.#leaderState?.localCompactionLimit ?? this.#followerState.compactionLimit;
  }

  /** Returns the lowest index such that the entries after it total at most `bytes`. */
  suffixStart(bytes: number): number {
    return this.#log.suffixStart(bytes);
  }

  /** Returns the term of an entry in the log or of the last compacted entry, and zero for any other index. */
  termAt(index: number): number {
    return this.#log.hasTermAt(index) ? this.#log.termAt(index) : 0;
  }

  // ---- Input

  /**
   * Checks a received message against the local state. Returns a description of the protocol violation, or undefined if
   * there is none. Every message from the network must pass this check before it is passed to `step`.
   */
  validateMessage(m: Message): string | undefined {
    if (m.term < this.term) return undefined;
    switch (m.type) {
      case 'append':
      case 'heartbeat':
      case 'snapshot':
      case 'timeoutNow':
        if (m.term === this.#lastLeaderTerm)
          return `the sender claims to lead term ${m.term}, but this replica was the leader of that term`;
        return this.#followerState.validateMessage(m, this.term);
      case 'appendReply':
      case 'heartbeatReply':
        return m.term === this.term ? this.#leaderState?.validateReply(m) : undefined;
      default:
        return undefined;
    }
  }

  /**
   * Returns whether `leader` has lost committed entries, given that its log in `leaderTerm` has the entry (`index`,
   * `term`). A leader of an earlier term may lack them legitimately.
   */
  hasLostCommitted(leader: ReplicaId, leaderTerm: number, index: number, term: number): boolean {
    const knowsOtherLeader = this.#leader !== 0 && this.#leader !== leader;
    const mayLead = leaderTerm > this.term || (leaderTerm === this.term && !knowsOtherLeader);
    return mayLead && index > 0 && term > 0 && term <= leaderTerm && this.#log.contradictsCommitted(index, term);
  }

  // SAFETY: a replica that has lost its state machine installs a snapshot that no leader has announced.
  // Claim:   it loses no entry that it has acknowledged and that can still be committed.
  // Why:     if the log has the snapshot's last entry, only the entries up to that one are dropped, as in a compaction.
  //          Otherwise this is an ordinary installation (`FollowerState.#onSnapshot`).
  // Assumes: the snapshot's last entry was committed in the current term or earlier.
  // Tested:  test/sim/scenarios/store-damage.test.ts
  /** Requests the installation of `snapshot` in a later Ready, unless its last entry is still being written. */
  restoreState({ index, term }: SnapshotPosition): void {
    if (this.installing) return;
    if (this.#role !== 'follower') this.#becomeFollower(this.term, 0);
    const isInLog = this.#log.matchesTerm(index, term);
    if (isInLog) this.#log.commitTo(index);
    if (isInLog ? index <= this.#applyUpTo : index > this.commit) this.#followerState.beginInstall(index, term);
  }

  /** Processes a message from another replica of the group. Messages may be reordered or duplicated. */
  step(m: Message): void {
    invariant(m.to === this.id, 'a message must be addressed to this replica: recipient, id', m.to, this.id);
    if (m.term > this.term) {
      if (this.#candidateState.shouldIgnoreVoteRequest(m, this.#role, this.#leader)) return;
      if (!hasProspectiveTerm(m)) this.#becomeFollower(m.term, leaderImpliedBy(m));
    }
    const reply = m.term < this.term ? replyToStaleTerm(m, this.term) : null;
    if (reply !== null) this.#outbox.sendWhenDurable(reply);
    if (m.term >= this.term) this.#dispatch(m);
  }

  // SAFETY: a process pause is not evidence of a peer's failure (safety rule 8).
  // Claim:   time during which this process was paused never counts as silence of another replica.
  // Why:     missed ticks are not replayed, so any pause counts as a single tick. In that tick a follower does not
  //          campaign, so the messages waiting in the sockets are processed first. A leader restarts its check-quorum
  //          window, because it has not yet read the responses that arrived during the pause (see `CheckQuorumTimer`
  //          for the limit).
  // Assumes: the caller passes `afterPause` after a gap of more than two heartbeat intervals, and polls the sockets
  //          before the next tick.
  // Tested:  transcripts/paused-process.txt; safety-rules.test.ts (rule 8).
  /** Advances the logical clock by one tick. `afterPause` is true if the process was paused since the previous tick. */
  tick(afterPause = false): void {
    if (this.#leaderState !== null) {
      // `LeaderState.tick` returns false if no quorum responded within the check-quorum window.
      if (!this.#leaderState.tick(afterPause) && (this.#config.checkQuorum ?? true)) this.#becomeFollower(this.term, 0);
      this.#stepDownIfUnhealthy();
      return;
    }
    this.#candidateState.tick();
    if (!afterPause && this.#candidateState.isElectionDue(this.#role)) this.campaign();
  }

  /**
   * Starts an election now, unless this replica is the leader or is installing a snapshot. A replica that is not
   * eligible to campaign only clears its known leader.
   */
  campaign(): void {
    if (this.#role === 'leader' || this.installing) return;
    if (!this.#candidateState.canCampaign) {
      if (this.#leader !== 0) this.#becomeFollower(this.term, 0);
      return;
    }
    if (this.#config.preVote ?? true) this.#becomePreCandidate();
    else this.#becomeCandidate(/* isTransfer */ false);
  }

  /** Sets this replica's disk health. A leader with a full or stalled disk tries to transfer leadership. */
  setHealth(health: Health): void {
    this.#candidateState.health = health;
    this.#stepDownIfUnhealthy();
  }

  /**
   * Enables or disables voting and campaigning. The caller disables them while the replica may not know a vote that was
   * cast under its id, for example by a copy of its node.
   *
   * When voting is enabled again, the replica records a vote for its current leader, so that it cannot vote for another
   * candidate in this term.
   */
  setVotingEnabled(enabled: boolean): void {
    const candidateState = this.#candidateState;
    if (enabled && !candidateState.votingEnabled && this.#leader !== 0 && this.#hardState.vote === 0)
      this.#hardState.voteFor(this.#leader);
    candidateState.votingEnabled = enabled;
    if (!enabled && (this.#leader === 0 || this.role === 'leader')) this.#becomeFollower(this.term, 0);
  }

  /**
   * Reports that the connection to `id` broke and the messages in flight are lost. If `id` is the leader, this replica
   * campaigns without waiting for the election timeout.
   */
  onUnreachable(id: ReplicaId): void {
    this.#followerState.onUnreachable(id);
    this.#leaderState?.onUnreachable(id);
    if (id !== this.#leader) return;
    const ignoredPreVote = this.#candidateState.onLeaderDisconnected();
    // Another follower noticed the failure first and asked for a pre-vote, so respond instead of competing with it.
    if (ignoredPreVote !== null) this.step(ignoredPreVote);
    else if (this.#candidateState.isElectionDue(this.#role)) this.campaign();
  }

  /** Reports that `id` has come back without entries that it had acknowledged. A leader then resets its progress. */
  onPeerLostLog(id: ReplicaId): void {
    this.#followerState.onUnreachable(id);
    this.#leaderState?.onFollowerLostLog(id);
  }

  /**
   * Reports that the writes of a Ready, and of all earlier ones, are durable. Notifications may be reordered, and any
   * that a later one covers may be omitted.
   */
  onDurable(marker: PersistMarker): void {
    // A notification from an older term can be ignored (safety rule 3): entering a term causes another write, whose
    // notification covers the whole log.
    if (marker.term !== this.term) return;
    if (this.#log.markDurable(marker.lastIndex, marker.lastTerm, marker.epoch)) this.#leaderState?.onLogDurable();
    if (this.#hardState.markDurable(marker.vote) && this.#role === 'candidate') this.#countVote(this.id, true);
  }

  /** Reports that the state machine has applied all entries up to `index`. */
  onApplied(index: number): void {
    this.#log.applyTo(index);
  }

  /** Reports that the entries up to `index`, which must all be applied, were removed from the log. */
  onCompacted(index: number): void {
    this.#log.compactTo(index);
    this.#leaderState?.onLogChanged();
  }

  /** Reports that the snapshot in `Ready.install` was installed durably. `conf` is the snapshot's configuration. */
  onInstalled(index: number, conf: ConfState): void {
    this.#followerState.onInstalled(index, conf);
    this.#applyUpTo = index;
  }

  /**
   * Reports that the snapshot in `Ready.install` was not installed, and that the log and state machine are unchanged.
   */
  onInstallFailed(index: number): void {
    this.#followerState.onInstallFailed(index);
  }

  // ---- Output

  /** Returns whether `ready()` may have work for the caller. This check is cheap. */
  hasReady(): boolean {
    return (
      !this.#outbox.isEmpty ||
      this.#hardState.hasUnemittedChange ||
      this.#log.emitted < this.#log.last ||
      this.#applyUpTo < this.#applicableIndex() ||
      this.#followerState.hasPendingInstall(this.#hardState.durable) ||
      (this.#leaderState?.mayHaveMessages ?? this.#followerState.hasPendingReply)
    );
  }

  /** Takes the pending work. Replication messages are built here, so that all inputs of a turn share them. */
  ready(): Ready {
    this.#stepDownIfRemoved();
    this.#queueMessages();
    const append = this.#log.takeUnemitted();
    const hardState = this.#hardState.takeHardState(append.length > 0, this.#log.applicable, this.#log.confs);
    const messages = this.#outbox.take(this.#hardState.durable);
    invariant(
      hardState === null || hardState.commit <= this.#log.durable,
      'the commit index on disk must cover only durable entries: commit, durable',
      hardState?.commit,
      this.#log.durable,
    );
    if (DEBUG_ASSERTIONS)
      invariant(
        this.#hardState.durable || messages.now.every(hasProspectiveTerm),
        'only pre-votes may be sent before the term is durable: term',
        this.term,
      );
    this.#applyUpTo = this.#applicableIndex();
    return {
      hardState,
      append,
      noopEntry: this.#takeNoopEntry(),
      persist: hardState === null && append.length === 0 ? null : this.#hardState.persistMarker(this.#log),
      sendNow: messages.now,
      sendWhenDurable: messages.whenDurable,
      applyUpTo: this.#applyUpTo,
      needSnapshot: this.#leaderState?.takeSnapshotRequests() ?? EMPTY,
      install: this.#followerState.takeInstall(this.#hardState.durable),
    };
  }

  /** Returns the highest index that may be applied. It does not advance while a snapshot is being installed. */
  #applicableIndex(): number {
    return this.#followerState.installing ? this.#applyUpTo : this.#log.applicable;
  }

  #queueMessages(): void {
    if (this.#leaderState !== null) {
      invariant(
        this.#hardState.durable,
        'a leader must not send before its term is durable: term',
        this.#hardState.term,
      );
      this.#leaderState.sendMessages((m) => this.#outbox.sendNow(m));
      return;
    }
    const reply = this.#followerState.takeReply(this.#candidateState.reportedHealth);
    if (reply !== null) this.#outbox.sendWhenDurable(reply);
  }

  #takeNoopEntry(): LogEntry | null {
    const noopEntry = this.#noopEntry;
    this.#noopEntry = null;
    // A newer leader may have overwritten the entry since the election.
    return noopEntry !== null && this.#log.matchesTerm(noopEntry.index, noopEntry.term) ? noopEntry : null;
  }

  // ---- Linearizable reads (read-only.ts). They need no write, so their messages and results are not part of a Ready.

  /**
   * Requests the index at which a linearizable read can be served. `takeReadResults` reports it under `context`. A new
   * leader delays reads until an entry of its term is committed.
   *
   * @returns False if this replica is not the leader, in which case no result follows.
   */
  readIndex(context: number): boolean {
    this.#leaderState?.reads.enqueue(context);
    return this.#leaderState !== null;
  }

  /**
   * Starts one round for all new reads, and sends the requests that are due. Call it after `readIndex` and each Ready.
   */
  sendReadRounds(send: (m: ReadRoundMessage) => void): void {
    this.#leaderState?.reads.sendRequests(send);
  }

  /**
   * Returns whether this replica may echo a leader's request now. If not, the caller steps `heartbeatOf(request)`,
   * which lets either side learn of a newer term. The leader repeats the request.
   */
  mayEcho({ from, term }: ReadRoundMessage): boolean {
    return term === this.term && this.#hardState.durable && from === this.#leader && this.#role === 'follower';
  }

  onReadRoundReply(m: ReadRoundMessage): void {
    this.#leaderState?.reads.onReply(m);
  }

  /** The oldest round that waits for a quorum. Rounds are numbered from 1 in each term. */
  get oldestUnconfirmedRound(): number | undefined {
    return this.#leaderState?.reads.oldestUnconfirmedRound;
  }

  /** Whether rounds go only to a quorum. The caller then calls `askAllVoters` if one stays unconfirmed for too long. */
  get asksOnlyQuorum(): boolean {
    return this.#leaderState?.reads.asksOnlyQuorum ?? false;
  }

  askAllVoters(): void {
    this.#leaderState?.reads.askAllVoters();
  }

  /** Returns the reads that were confirmed, or have failed, since the last call. */
  takeReadResults(): readonly ReadIndexResult[] {
    const results = this.#readResults;
    if (results.length === 0) return EMPTY;
    this.#readResults = [];
    return results;
  }

  // ---- Leader operations, which have no effect on a non-leader

  /**
   * Appends an entry whose encoded size, including its header, is `bytes`. The caller keeps the payload, and must write
   * the returned index and the current term into that header before it takes the next Ready.
   *
   * @param exemptBytes - The uncommitted bytes that do not count toward `uncommittedBytesMax` in this call.
   */
  propose(bytes: number, exemptBytes = 0): ProposeResult {
    return this.#leaderState?.propose(bytes, exemptBytes) ?? { rejected: 'not-leader' };
  }

  /**
   * Returns the first configuration of a change to `target`, or the reason why the change cannot start now. A new voter
   * must already be a caught-up learner.
   */
  planConfChange(target: Members): RaftConfiguration | ConfChangeRejection | 'not-leader' {
    return this.#leaderState?.planConfChange(target) ?? 'not-leader';
  }

  /**
   * Returns the configuration that leaves the joint one, once that is committed, and null otherwise. The caller must
   * propose it immediately.
   */
  planLeaveJoint(): RaftConfiguration | null {
    return this.#leaderState?.planLeaveJoint() ?? null;
  }

  /**
   * Appends a configuration entry whose encoded size is `bytes`. `conf` must be the result of an immediately preceding
   * call to `planConfChange` or `planLeaveJoint`.
   */
  proposeConf(bytes: number, conf: RaftConfiguration): ProposeResult {
    if (this.#leaderState === null || this.#leaderState.sentTimeoutNow) return { rejected: 'not-leader' };
    return { index: this.#leaderState.proposeConf(bytes, conf) };
  }

  /** Whether the commit index has advanced since the last `announceCommit`. */
  get hasUnannouncedCommit(): boolean {
    return this.#leaderState?.hasUnannouncedCommit ?? false;
  }

  /**
   * Sends a heartbeat with the commit index to each follower for which no append is due. Until this is called,
   * followers learn the commit index only from the next append or periodic heartbeat.
   */
  announceCommit(): void {
    this.#leaderState?.announceCommit();
  }

  /** Whether this replica is the leader and has an entry or a read that is waiting for a quorum. */
  get awaitsQuorum(): boolean {
    return this.#leaderState?.awaitsQuorum ?? false;
  }

  /**
   * Returns the progress of all members in order of id, or an empty list on a non-leader. This allocates, and is meant
   * for status and metrics.
   */
  progress(): readonly ProgressStatus[] {
    return this.#leaderState?.status() ?? EMPTY;
  }

  /** The voters whose disks are full, if that prevents the group from committing writes. Otherwise empty. */
  get blockingFullDisks(): readonly ReplicaId[] {
    return this.#leaderState?.blockingFullDisks(this.#candidateState.health) ?? EMPTY;
  }

  /** Returns the health that a follower last reported. */
  healthOf(id: ReplicaId): Health {
    return this.#leaderState?.healthOf(id) ?? 'healthy';
  }

  /** Returns whether a follower is reachable and close to the end of the leader's log. */
  isCaughtUp(id: ReplicaId): boolean {
    return this.#leaderState?.isCaughtUp(id) ?? false;
  }

  /** Returns whether a follower has acknowledged all entries up to `index`. */
  hasAcknowledged(id: ReplicaId, index: number): boolean {
    return this.#leaderState !== null && this.matchIndexOf(id) >= index;
  }

  /** Returns the index up to which a follower has acknowledged all entries. */
  matchIndexOf(id: ReplicaId): number {
    return this.#leaderState?.matchIndexOf(id) ?? 0;
  }

  /** Commits the entries that `RaftConfig.commitLimit` no longer holds back. */
  onCommitLimitRaised(): void {
    this.#leaderState?.onLogChanged();
  }

  /** Returns whether a follower waits for a snapshot: its next entry is compacted, or `forceSnapshot` was called. */
  needsSnapshot(id: ReplicaId): boolean {
    return this.#leaderState?.needsSnapshot(id) ?? false;
  }

  /**
   * Sends a follower no more entries until it has installed a snapshot that ends after the current log. The caller must
   * propose an entry, so that there can be such a snapshot.
   */
  forceSnapshot(id: ReplicaId): void {
    this.#leaderState?.forceSnapshot(id);
  }

  /** Undoes `forceSnapshot`. Replication resumes with the follower's next response. */
  cancelForcedSnapshot(id: ReplicaId): void {
    this.#leaderState?.cancelForcedSnapshot(id);
  }

  /** Returns the lowest index of a snapshot that satisfies `forceSnapshot`, or zero if none is forced. */
  forcedSnapshotIndex(id: ReplicaId): number {
    return this.#leaderState?.forcedSnapshotIndex(id) ?? 0;
  }

  /**
   * Sends a snapshot message to `id`, whose node has already received the complete snapshot. Returns false if the
   * follower no longer needs a snapshot, or if the log has been compacted past this one.
   */
  offerSnapshot(id: ReplicaId, snapshot: SnapshotPosition): boolean {
    return this.#leaderState?.offerSnapshot(id, snapshot) ?? false;
  }

  /**
   * Reports that sending a snapshot to `id` failed. If the follower still needs one, a later Ready requests it again.
   */
  onSnapshotFailed(id: ReplicaId): void {
    this.#leaderState?.onSnapshotFailed(id);
  }

  // ---- Leadership transfer

  /**
   * Starts a leadership transfer to the healthiest caught-up follower, even during the backoff after a failed transfer.
   * Used when this replica is about to shut down or be removed. Returns false if it is not the leader or no follower is
   * eligible.
   */
  transferLeadership(): boolean {
    return (
      this.#leaderState?.transferLeadership(/* worstHealth */ 'full', this.health, /* ignoreBackoff */ true) ?? false
    );
  }

  /**
   * Starts a leadership transfer to `id`, unless one is in progress. Returns false if this replica is not the leader,
   * the follower is not eligible, or the backoff after a failed transfer has not elapsed.
   */
  transferLeadershipTo(id: ReplicaId): boolean {
    return (
      this.#leaderState?.transferLeadership(/* worstHealth */ 'full', this.health, /* ignoreBackoff */ false, id) ??
      false
    );
  }

  /**
   * Ends this replica's leadership without a transfer, which would wait until the whole log is committed. The other
   * voters get to campaign first.
   */
  stepDown(): void {
    if (this.#role !== 'leader') return;
    this.#becomeFollower(this.term, 0);
    this.#candidateState.postponeElection();
  }

  /**
   * The target of the leadership transfer in progress, or zero if there is none. The caller holds new requests until
   * the transfer ends.
   */
  get transferee(): ReplicaId {
    return this.#leaderState?.transferee ?? 0;
  }

  /** Whether this replica led the previous term and ended it with a leadership transfer. */
  get transferredLastTerm(): boolean {
    return this.#lastTransferTerm !== 0 && this.#lastTransferTerm === this.term - 1;
  }

  /** The replica that was sent `timeoutNow` when this replica last stopped leading. Zero if there was no transfer. */
  get lastTransferee(): ReplicaId {
    return this.#lastTransferee;
  }

  /** Called when this replica stops leading. Remembers whether a leadership transfer was the cause. */
  #recordTransfer({ sentTimeoutNow, transferee, term }: LeaderState): void {
    this.#lastTransferee = sentTimeoutNow ? transferee : 0;
    if (sentTimeoutNow) this.#lastTransferTerm = term;
  }

  // ---- Message dispatch

  #dispatch(m: Message): void {
    switch (m.type) {
      case 'preVote':
      case 'vote':
        this.#onVoteRequest(m);
        break;
      case 'preVoteReply':
        if (this.#role !== 'preCandidate') break;
        // A grant for any other term belongs to an earlier pre-vote round.
        if (!m.granted || m.term === this.term + 1) this.#countVote(m.from, m.granted);
        break;
      case 'voteReply':
        if (this.#role === 'candidate') this.#countVote(m.from, m.granted);
        break;
      case 'append':
      case 'heartbeat':
      case 'snapshot':
        this.#onLeaderMessage(m);
        break;
      case 'timeoutNow':
        // A leadership transfer skips the pre-vote: the leader has verified that this log is up to date.
        if (m.from === this.#leader && this.#candidateState.canCampaign && !this.installing)
          this.#becomeCandidate(/* isTransfer */ true);
        break;
      case 'appendReply':
      case 'heartbeatReply':
        this.#leaderState?.onReply(m);
        break;
      default:
        unreachable(m);
    }
  }

  #onLeaderMessage(m: LeaderMessage): void {
    invariant(
      this.#role !== 'leader',
      'at most one leader per term: term, this replica, sender',
      this.term,
      this.id,
      m.from,
    );
    if (this.#role === 'follower') this.#candidateState.resetElapsed();
    else this.#becomeFollower(this.term, m.from);
    this.#leader = m.from;
    const rejection = this.#followerState.onLeaderMessage(m, this.#candidateState.reportedHealth);
    if (rejection !== null) this.#outbox.sendWhenDurable(rejection);
  }

  // ---- Role transitions

  #becomeFollower(term: number, leader: ReplicaId): void {
    if (term > this.term) this.#enterTerm(term, 0);
    this.#setRole('follower', leader);
  }

  /** Starts a pre-vote, which changes no persistent state on any replica (Raft thesis, §9.6). */
  #becomePreCandidate(): void {
    this.#setRole('preCandidate', 0);
    for (const m of this.#candidateState.startVoteRound('preVote', this.term + 1, /* isTransfer */ false))
      this.#outbox.sendNow(m);
    this.#countVote(this.id, true);
  }

  /** Starts an election. Requests are sent and votes are counted only once the new term is durable (hard-state.ts). */
  #becomeCandidate(isTransfer: boolean): void {
    invariant(
      this.#candidateState.votingEnabled && !this.installing,
      'a replica must not campaign while it may not vote or is installing a snapshot: term',
      this.term,
    );
    this.#enterTerm(this.term + 1, this.id);
    this.#setRole('candidate', 0);
    for (const m of this.#candidateState.startVoteRound('vote', this.term, isTransfer)) this.#outbox.sendWhenDurable(m);
  }

  #becomeLeader(): void {
    invariant(
      this.#role === 'candidate' && this.#hardState.durable,
      'only a candidate with a durable term may become leader: term',
      this.term,
    );
    this.#setRole('leader', this.id);
    const { term, compactionLimit } = this;
    this.#lastLeaderTerm = term;
    this.#leaderState = new LeaderState(this.#config, this.#log, term, compactionLimit, (result) =>
      this.#readResults.push(result),
    );
    // Committing a no-op entry of the new term also commits the entries of earlier terms, and allows reads to be served
    // (Raft paper, §5.4.2 and §8).
    const bytes = this.#config.noopEntryBytes;
    this.#noopEntry = { index: this.#log.append(term, bytes), term, bytes };
    this.#leaderState.onLogChanged();
  }

  #setRole(role: Role, leader: ReplicaId): void {
    if (this.#leaderState !== null) {
      this.#followerState.raiseCompactionLimit(this.#leaderState.compactionLimit);
      this.#recordTransfer(this.#leaderState);
      this.#leaderState.reads.abortAll();
      this.#leaderState = null;
    }
    this.#role = role;
    this.#leader = leader;
    this.#candidateState.resetElectionTimer();
  }

  /**
   * Tries to transfer leadership to a healthier replica if the disk is full or stalled. A stalled replica that cannot
   * start a transfer becomes a follower immediately.
   */
  #stepDownIfUnhealthy(): void {
    const { health } = this.#candidateState;
    if (health === 'full') this.#leaderState?.transferLeadership(/* worstHealth */ 'degraded', health);
    if (health !== 'stalled' || this.#role === 'follower') return;
    if (!this.#leaderState?.transferLeadership(/* worstHealth */ 'full', health)) this.#becomeFollower(this.term, 0);
  }

  /** Transfers leadership once this leader's removal is committed, or steps down if no transfer can start. */
  #stepDownIfRemoved(): void {
    const leaderState = this.#leaderState;
    if (
      leaderState?.isRemoved === true &&
      !leaderState.transferLeadership(/* worstHealth */ 'full', this.#candidateState.health)
    )
      this.#becomeFollower(this.term, 0);
  }

  #enterTerm(term: number, vote: ReplicaId): void {
    this.#hardState.enterTerm(term, vote);
    this.#outbox.dropHeld();
    this.#followerState.enterTerm(term);
  }

  // ---- Elections

  #onVoteRequest(m: VoteRequest): void {
    // Grant at most one vote per term, and only to a candidate whose log is up to date (Raft paper, §5.2 and §5.4.1).
    const canVote = this.#hardState.canVoteFor(m.from, m.term, this.#leader);
    const granted = canVote && this.#candidateState.votingEnabled && this.#log.isUpToDate(m.index, m.logTerm);
    if (granted && m.type === 'preVote') {
      // A pre-vote grant is not binding, so it need not wait for the disk. It carries the candidate's term.
      this.#outbox.sendNow(voteReply(m, m.term, true));
      if (this.#role === 'preCandidate' && this.#candidateState.yieldsTo(m)) this.#becomeFollower(this.term, 0);
      return;
    }
    if (granted) {
      this.#hardState.voteFor(m.from);
      // Reset the election timer, unless this is a duplicate request from a candidate that has since become leader.
      if (this.#leader === 0) this.#becomeFollower(this.term, 0);
    }
    this.#outbox.sendWhenDurable(voteReply(m, this.term, granted));
  }

  /** Records a vote or pre-vote, and changes role once the result is decided. */
  #countVote(from: ReplicaId, granted: boolean): void {
    this.#candidateState.recordVote(from, granted);
    // The vote is recorded, but counted only once the term is durable (safety rule 1).
    if (this.#role === 'candidate' && !this.#hardState.durable) return;
    const { voteResult } = this.#candidateState;
    if (voteResult === 'lost') this.#becomeFollower(this.term, 0);
    if (voteResult !== 'won') return;
    if (this.#role === 'preCandidate') this.#becomeCandidate(/* isTransfer */ false);
    else this.#becomeLeader();
  }
}

/** The maximum number of held messages. Further ones are dropped, so that repeated requests cannot exhaust memory. */
const HELD_MESSAGES_MAX = 1_024;

/**
 * The messages that are queued for the next Ready.
 *
 * A message that depends on the term or vote is held until the hard state is durable. If the term changes before a
 * Ready takes the message, it is dropped, which is safe because the network may drop messages too.
 */
class ReadyMessages {
  #immediate: Message[] = [];
  #held: Message[] = [];

  get isEmpty(): boolean {
    return this.#immediate.length === 0 && this.#held.length === 0;
  }

  /** Queues a message that remains valid even if the pending hard state is lost in a crash. */
  sendNow(m: Message): void {
    this.#immediate.push(m);
  }

  /** Queues a message that must not be sent before the current term and vote are durable. */
  sendWhenDurable(m: Message): void {
    if (this.#held.length < HELD_MESSAGES_MAX) this.#held.push(m);
  }

  dropHeld(): void {
    if (this.#held.length > 0) this.#held = [];
  }

  /** Removes all messages, and splits them into those that can be sent now and those that must wait for the disk. */
  take(hardStateDurable: boolean): { now: readonly Message[]; whenDurable: readonly Message[] } {
    if (hardStateDurable) for (const m of this.#held) this.#immediate.push(m);
    const now = this.#immediate.length === 0 ? EMPTY : this.#immediate;
    const whenDurable = hardStateDurable || this.#held.length === 0 ? EMPTY : this.#held;
    if (this.#immediate.length > 0) this.#immediate = [];
    if (this.#held.length > 0) this.#held = [];
    return { now, whenDurable };
  }
}
