import { HardStateTracker } from './hard-state.js';
import { CandidateState } from './candidate.js';
import { validateRaftConfig, type InitialState, type RaftConfig } from './config.js';
import { replyToStaleTerm, leaderImpliedBy, hasProspectiveTerm, voteReply } from './election.js';
import { FollowerState } from './follower.js';
import { ReadyBuilder } from './ready-builder.js';
import { invariant, unreachable } from './invariant.js';
import { LeaderView } from './leader-view.js';
import { LeaderState } from './leader.js';
import type { ConfState, Health, LeaderMessage, Message, ReplicaId, VoteRequest } from './messages.js';
import { Outbox } from './outbox.js';
import { RaftLog } from './raft-log.js';
import { ReadIndexQueue } from './read-only.js';
import type { PersistMarker, Ready, Role } from './ready.js';

/**
 * The Raft core of one replica, comparable to etcd's `RawNode`.
 *
 * Input methods only change in-memory state. Once per turn, if `hasReady()` is true, the multi-Raft layer calls
 * `ready()` and performs the I/O that the result describes (see ready.ts).
 */
export class RaftNode extends LeaderView {
  readonly id: ReplicaId;
  readonly #config: RaftConfig;
  readonly #hardState: HardStateTracker;
  readonly #followerState: FollowerState;
  readonly #reads = new ReadIndexQueue();
  readonly #outbox = new Outbox();
  readonly #readyBuilder: ReadyBuilder;
  #role: Role = 'follower';
  #leader: ReplicaId = 0;
  #lastLeaderTerm = 0; // The last term in which this replica was the leader.

  /** @throws {@link InvariantError} if the settings are invalid or the recovered state is inconsistent. */
  constructor(config: RaftConfig, initial: InitialState) {
    validateRaftConfig(config);
    const log = new RaftLog(initial);
    super(log, new CandidateState(config, log));
    this.id = config.id;
    this.#config = config;
    this.#hardState = new HardStateTracker(initial.hardState);
    this.#followerState = new FollowerState(this.log, this.id, this.term, initial.compactedIndex);
    const deps = {
      log,
      hardStateTracker: this.#hardState,
      followerState: this.#followerState,
      reads: this.#reads,
      outbox: this.#outbox,
    };
    this.#readyBuilder = new ReadyBuilder(deps, initial.appliedIndex);
  }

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

  /**
   * The highest index that can be compacted without forcing a snapshot on a tracked follower. On the leader, it
   * decreases when a follower that was excluded from retention needs the log again.
   */
  get compactionLimit(): number {
    return this.leaderState?.localCompactionLimit ?? this.#followerState.compactionLimit;
  }

  /** Whether a snapshot is currently replacing the state machine and the log. */
  get installing(): boolean {
    return this.#followerState.installing;
  }

  /**
   * Checks a received message against the local state. Returns a description of the protocol violation, or '' if there
   * is none. Every message from the network must pass this check before it is passed to `step`.
   */
  validateMessage(m: Message): string {
    if (m.term < this.term) return '';
    switch (m.type) {
      case 'append':
      case 'heartbeat':
      case 'snapshot':
      case 'timeoutNow':
        if (m.term === this.#lastLeaderTerm) return `the sender claims to lead term ${m.term}, but this replica was the leader of that term`;
        return this.#followerState.validateMessage(m, this.term);
      case 'appendReply':
      case 'heartbeatReply':
        return m.term === this.term ? (this.leaderState?.validateReply(m) ?? '') : '';
      default:
        return '';
    }
  }

  /** Processes a message from another replica of the group. Messages may be reordered or duplicated. */
  step(m: Message): void {
    invariant(m.to === this.id, 'a message must be addressed to this replica: recipient, id', m.to, this.id);
    if (m.term > this.term) {
      if (this.candidateState.shouldIgnoreVoteRequest(m, this.#role, this.#leader)) return;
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
    if (this.leaderState !== null) {
      if (!this.leaderState.tick(afterPause) && (this.#config.checkQuorum ?? true)) this.#becomeFollower(this.term, 0);
      this.#stepDownIfUnhealthy();
      return;
    }
    this.candidateState.tick();
    if (!afterPause && this.candidateState.isElectionDue(this.#role)) this.campaign();
  }

  /**
   * Requests the index at which a linearizable read can be served. The result appears under `context` in `Ready.reads`,
   * or in `Ready.readsLost` if leadership is lost first.
   *
   * All reads of a turn share one ReadIndex round, and no disk write is needed. A new leader delays reads until an
   * entry of its term is committed.
   *
   * @returns False if this replica is not the leader, in which case no result follows.
   */
  readIndex(context: number): boolean {
    if (this.leaderState === null) return false;
    this.#reads.enqueue(context);
    this.leaderState.onReadRequested();
    return true;
  }

  /**
   * Reports that the writes of a Ready, and of all earlier ones, are durable. Notifications may be reordered, and any
   * that a later one covers may be omitted.
   */
  onDurable(marker: PersistMarker): void {
    // A notification from an older term can be ignored (safety rule 3): entering a term causes another write, whose
    // notification covers the whole log.
    if (marker.term !== this.term) return;
    if (this.log.markDurable(marker.lastIndex, marker.lastTerm, marker.epoch)) this.leaderState?.onLogChanged();
    if (this.#hardState.markDurable(marker.vote) && this.#role === 'candidate') this.#countVote(this.id, true);
  }

  /** Reports that the state machine has applied all entries up to `index`. */
  onApplied(index: number): void {
    this.log.applyTo(index);
  }

  /** Reports that the entries up to `index`, which must all be applied, were removed from the log. */
  onCompacted(index: number): void {
    this.log.compactTo(index);
    this.leaderState?.onLogChanged();
  }

  /** Reports that the snapshot in `Ready.install` was installed durably. `conf` is the snapshot's configuration. */
  onInstalled(index: number, conf: ConfState): void {
    this.#followerState.onInstalled(index, conf);
    this.#readyBuilder.onSnapshotInstalled(index);
  }

  /**
   * Reports that the snapshot in `Ready.install` was not installed, and that the log and state machine are unchanged.
   */
  onInstallFailed(index: number): void {
    this.#followerState.onInstallFailed(index);
  }

  /**
   * Reports that the connection to `id` broke and the messages in flight are lost. `lostLog` is true if that replica
   * has also lost entries that it had acknowledged.
   */
  onUnreachable(id: ReplicaId, lostLog = false): void {
    this.#followerState.onUnreachable(id);
    if (lostLog) this.leaderState?.onFollowerLostLog(id);
    else this.leaderState?.onUnreachable(id);
    if (id !== this.#leader || lostLog) return;
    const ignoredPreVote = this.candidateState.onLeaderDisconnected();
    if (ignoredPreVote !== null) this.step(ignoredPreVote);
    else if (this.candidateState.isElectionDue(this.#role)) this.campaign();
  }

  /** Sets this replica's disk health. A leader with a full or stalled disk tries to transfer leadership. */
  setHealth(health: Health): void {
    this.candidateState.health = health;
    this.#stepDownIfUnhealthy();
  }

  /**
   * Enables or disables voting and campaigning. They are disabled while the replica may have lost a vote that it cast.
   * It still follows a leader and acknowledges entries; the peer handshake verifies its membership separately.
   *
   * When voting is enabled again, the replica records a vote for its current leader, so that it cannot vote for another
   * candidate in this term.
   *
   * @param minTerm - The highest term known from peers. The replica advances to it if its own term is lower.
   */
  setVotingEnabled(enabled: boolean, minTerm = 0): void {
    if (minTerm > this.term) this.#becomeFollower(minTerm, 0);
    const candidateState = this.candidateState;
    if (enabled && !candidateState.votingEnabled && this.#leader !== 0 && this.#hardState.vote === 0)
      this.#hardState.voteFor(this.#leader);
    candidateState.votingEnabled = enabled;
    if (!enabled && (this.#leader === 0 || this.role === 'leader')) this.#becomeFollower(this.term, 0);
  }

  /**
   * Starts an election now, unless this replica is the leader or is installing a snapshot. A replica that is not
   * eligible to campaign only clears its known leader.
   */
  campaign(): void {
    if (this.#role === 'leader' || this.installing) return;
    const { canCampaign } = this.candidateState;
    if (!canCampaign && this.#leader !== 0) this.#becomeFollower(this.term, 0);
    else if (canCampaign && (this.#config.preVote ?? true)) this.#becomePreCandidate();
    else if (canCampaign) this.#becomeCandidate(false);
  }

  /** Returns whether `ready()` may have work for the caller. This check is cheap. */
  hasReady(): boolean {
    return this.#readyBuilder.hasReady(this.leaderState);
  }

  /** Returns the pending work. Replication messages are built here, so that all inputs of a turn share them. */
  ready(): Ready {
    this.#stepDownIfRemoved();
    return this.#readyBuilder.build(this.leaderState, this.candidateState.reportedHealth);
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
        if (m.from === this.#leader && this.candidateState.canCampaign && !this.installing) this.#becomeCandidate(true);
        break;
      case 'appendReply':
      case 'heartbeatReply':
        this.leaderState?.onReply(m);
        break;
      default:
        unreachable(m);
    }
  }

  #onLeaderMessage(m: LeaderMessage): void {
    invariant(this.#role !== 'leader', 'at most one leader per term: term, this replica, sender', this.term, this.id, m.from);
    if (this.#role === 'follower') this.candidateState.resetElapsed();
    else this.#becomeFollower(this.term, m.from);
    this.#leader = m.from;
    const rejection = this.#followerState.onLeaderMessage(m, this.candidateState.reportedHealth);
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
    for (const m of this.candidateState.startVoteRound('preVote', this.term + 1, false)) this.#outbox.sendNow(m);
    this.#countVote(this.id, true);
  }

  /** Starts an election. Requests are sent and votes are counted only once the new term is durable (hard-state.ts). */
  #becomeCandidate(isTransfer: boolean): void {
    this.#enterTerm(this.term + 1, this.id);
    this.#setRole('candidate', 0);
    for (const m of this.candidateState.startVoteRound('vote', this.term, isTransfer)) this.#outbox.sendWhenDurable(m);
  }

  #becomeLeader(): void {
    invariant(this.#role === 'candidate' && this.#hardState.durable, 'only a candidate with a durable term may become leader: term', this.term);
    this.#setRole('leader', this.id);
    const { term, compactionLimit } = this;
    this.#lastLeaderTerm = term;
    this.leaderState = new LeaderState(this.#config, this.log, this.#reads, term, compactionLimit);
    // Committing a no-op entry of the new term also commits the entries of earlier terms, and allows reads to be served
    // (Raft paper, §5.4.2 and §8).
    const bytes = this.#config.noopEntryBytes;
    this.#readyBuilder.noopEntry = { index: this.log.append(term, bytes), term, bytes };
    this.leaderState.onLogChanged();
  }

  #setRole(role: Role, leader: ReplicaId): void {
    if (this.leaderState !== null) {
      this.#followerState.raiseCompactionLimit(this.leaderState.compactionLimit);
      this.recordTransfer(this.leaderState);
      this.leaderState = null;
      this.#reads.abortAll();
    }
    this.#role = role;
    this.#leader = leader;
    this.candidateState.resetElectionTimer();
  }

  /**
   * Tries to transfer leadership if the disk is full or stalled. A stalled replica that cannot start a transfer becomes
   * a follower immediately.
   */
  #stepDownIfUnhealthy(): void {
    const { health } = this.candidateState;
    if (health === 'full') this.leaderState?.transferLeadership('doubtful', health);
    if (health !== 'stalled' || this.#role === 'follower') return;
    if (!this.leaderState?.transferLeadership('full', health)) this.#becomeFollower(this.term, 0);
  }

  /** Transfers leadership once this leader's removal is committed, or steps down if no transfer can start. */
  #stepDownIfRemoved(): void {
    const { leaderState } = this;
    if (leaderState?.isRemoved === true && !leaderState.transferLeadership('full', this.candidateState.health))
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
    const granted = canVote && this.candidateState.votingEnabled && this.log.isUpToDate(m.index, m.logTerm);
    if (granted && m.type === 'preVote') {
      // A pre-vote grant is not binding, so it need not wait for the disk. It carries the candidate's term.
      this.#outbox.sendNow(voteReply(m, m.term, true));
      if (this.#role === 'preCandidate' && this.candidateState.yieldsTo(m)) this.#becomeFollower(this.term, 0);
      return;
    }
    if (granted) {
      this.#hardState.voteFor(m.from);
      // Reset the election timer, unless this is a duplicate request from a candidate that has since become leader.
      if (this.#leader === 0) this.#becomeFollower(this.term, 0);
    }
    this.#outbox.sendWhenDurable(voteReply(m, this.term, granted));
  }

  #countVote(from: ReplicaId, granted: boolean): void {
    this.candidateState.recordVote(from, granted);
    // The vote is recorded, but counted only once the term is durable (safety rule 1).
    if (this.#role === 'candidate' && !this.#hardState.durable) return;
    const { voteResult } = this.candidateState;
    if (voteResult === 'lost') this.#becomeFollower(this.term, 0);
    if (voteResult !== 'won') return;
    if (this.#role === 'preCandidate') this.#becomeCandidate(false);
    else this.#becomeLeader();
  }
}
