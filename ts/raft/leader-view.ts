import type { CandidateState } from './candidate.js';
import type { Configuration, Members } from './configuration.js';
import { type LeaderState, EMPTY } from './leader.js';
import { LogMarks } from './log-marks.js';
import type { ConfChangeRejection } from './conf-change.js';
import type { Health, ReplicaId } from './messages.js';
import type { ProgressStatus } from './progress.js';
import type { RaftLog } from './raft-log.js';
import type { ProposeResult, SnapshotPosition } from './ready.js';

/** The leader operations of `RaftNode`. On a replica that is not the leader, they have no effect. */
export abstract class LeaderView extends LogMarks {
  /** Null unless this replica is the leader. */
  protected leaderState: LeaderState | null = null;
  /** The last term that this replica ended with a leadership transfer. Zero if there is none. */
  protected transferredTerm = 0;
  #lastTransferee: ReplicaId = 0;

  protected readonly candidateState: CandidateState;
  protected readonly log: RaftLog;

  constructor(log: RaftLog, candidateState: CandidateState) {
    super(log);
    this.log = log;
    this.candidateState = candidateState;
  }

  abstract get term(): number;

  /**
   * Appends an entry of `bytes`, including the record header. The caller must write the returned index and the current
   * term into the record before it takes the next Ready.
   */
  propose(bytes: number): ProposeResult {
    return this.leaderState?.propose(bytes) ?? { rejected: 'not-leader' };
  }

  /** Whether the last Ready deferred messages to some follower. See `RaftConfig.isThrifty`. */
  get hasDeferred(): boolean {
    return this.leaderState?.hasDeferred ?? false;
  }

  /** Makes the next Ready include all deferred messages. */
  flushDeferred(): void {
    this.leaderState?.flushDeferred();
  }

  /**
   * Returns the progress of all members in order of id, or an empty list on a non-leader. This allocates, and is meant
   * for status and metrics.
   */
  progress(): readonly ProgressStatus[] {
    return this.leaderState?.status() ?? EMPTY;
  }

  /**
   * The target of the leadership transfer in progress, or zero if there is none. The caller holds new requests until
   * the transfer ends.
   */
  get transferee(): ReplicaId {
    return this.leaderState?.transferee ?? 0;
  }

  /** Whether this replica led the previous term and ended it with a leadership transfer. */
  get transferredLastTerm(): boolean {
    return this.transferredTerm !== 0 && this.transferredTerm === this.term - 1;
  }

  /** The replica that was sent `timeoutNow` when this replica last stopped leading. Zero if there was no transfer. */
  get lastTransferee(): ReplicaId {
    return this.#lastTransferee;
  }

  protected recordTransfer({ sentTimeoutNow, transferee, term }: LeaderState): void {
    this.#lastTransferee = sentTimeoutNow ? transferee : 0;
    if (sentTimeoutNow) this.transferredTerm = term;
  }

  /** Whether this replica is the leader and has an entry or a read that is waiting for a quorum. */
  get awaitsQuorum(): boolean {
    return this.leaderState?.awaitsQuorum ?? false;
  }

  /**
   * Starts a leadership transfer to the healthiest caught-up follower, ignoring the retry backoff. Used when this
   * replica is about to leave. Returns false if it is not the leader or no follower is eligible.
   */
  transferLeadership(): boolean {
    return this.leaderState?.transferLeadership('full', this.candidateState.health, true) ?? false;
  }

  /** Returns whether `transferLeadershipTo(id)` would start a transfer now. */
  canTransferLeadershipTo(id: ReplicaId): boolean {
    return this.transferee === 0 && (this.leaderState?.chooseTransferee('full', false, id) ?? 0) !== 0;
  }

  /**
   * Starts a leadership transfer to `id`, unless one is in progress. Returns false if this replica is not the leader,
   * the follower is not eligible, or the backoff after a failed transfer has not elapsed.
   */
  transferLeadershipTo(id: ReplicaId): boolean {
    return this.leaderState?.transferLeadership('full', this.candidateState.health, false, id) ?? false;
  }

  /** The latest configuration in the log, which may be uncommitted. */
  get conf(): Configuration {
    return this.log.confs.current;
  }

  get confIsCommitted(): boolean {
    return this.log.confs.index <= this.log.commit;
  }

  /**
   * Returns the first configuration of a change to `target`, or the reason why the change cannot start now. A new voter
   * must already be a caught-up learner.
   */
  beginConfChange(target: Members): Configuration | ConfChangeRejection | 'not-leader' {
    return this.leaderState?.beginConfChange(target) ?? 'not-leader';
  }

  /**
   * Returns the configuration that leaves the joint one, once that is committed, and null otherwise. The caller must
   * propose it immediately.
   */
  endConfChange(): Configuration | null {
    return this.leaderState?.endConfChange() ?? null;
  }

  /**
   * Appends a configuration entry of `bytes`. `conf` must be the result of a call to `beginConfChange` or
   * `endConfChange` just before.
   */
  proposeConf(bytes: number, conf: Configuration): ProposeResult {
    if (this.leaderState === null || this.leaderState.sentTimeoutNow) return { rejected: 'not-leader' };
    return { index: this.leaderState.proposeConf(bytes, conf) };
  }

  /** The voters whose disks are full, if they block writes. Otherwise empty. */
  get blockingFullDisks(): readonly ReplicaId[] {
    return this.leaderState?.blockingFullDisks(this.candidateState.health) ?? EMPTY;
  }

  /** Returns the health that a follower last reported. */
  healthOf(id: ReplicaId): Health {
    return this.leaderState?.healthOf(id) ?? 'well';
  }

  /** Returns whether a follower is reachable and close to the end of the leader's log. */
  isCaughtUp(id: ReplicaId): boolean {
    return this.leaderState?.isCaughtUp(id) ?? false;
  }

  /** Returns whether a follower has acknowledged all entries up to `index`. */
  hasAcknowledged(id: ReplicaId, index: number): boolean {
    return this.leaderState?.hasAcknowledged(id, index) ?? false;
  }

  /** Returns whether the next entry that a follower needs has been compacted. */
  needsSnapshot(id: ReplicaId): boolean {
    return this.leaderState?.needsSnapshot(id) ?? false;
  }

  /**
   * Sends a snapshot message to `id`, whose node has already received the complete snapshot file. Returns false if the
   * follower no longer needs a snapshot, or if the log has been compacted past this one.
   */
  offerSnapshot(id: ReplicaId, snapshot: SnapshotPosition): boolean {
    return this.leaderState?.offerSnapshot(id, snapshot) ?? false;
  }

  /**
   * Reports that sending a snapshot to `id` failed. If the follower still needs one, a later Ready requests it again.
   */
  onSnapshotFailed(id: ReplicaId): void {
    this.leaderState?.onSnapshotFailed(id);
  }

  /** This replica's own disk health. */
  get health(): Health {
    return this.candidateState.health;
  }
}
