import type { Candidacy } from './candidacy.js';
import type { Configuration, Members } from './configuration.js';
import { type Leadership, NOBODY } from './leadership.js';
import { LogMarks } from './log-marks.js';
import type { ChangeRefusal } from './member-change.js';
import type { Health, ReplicaId } from './messages.js';
import type { ProgressStatus } from './progress.js';
import type { RaftLog } from './raft-log.js';
import type { Proposed, SnapshotPoint } from './ready.js';

/** The leader operations of `RaftNode`. On a replica that is not the leader, they have no effect. */
export abstract class LeaderView extends LogMarks {
  /** Null unless this replica is the leader. */
  protected leadership: Leadership | null = null;
  /** The last term that this replica ended with a leadership transfer. Zero if there is none. */
  protected handedOver = 0;
  #heir: ReplicaId = 0;

  protected readonly candidacy: Candidacy;
  protected readonly log: RaftLog;

  constructor(log: RaftLog, candidacy: Candidacy) {
    super(log);
    this.log = log;
    this.candidacy = candidacy;
  }

  abstract get term(): number;

  /**
   * Appends an entry of `bytes`, including the record header. The caller must write the returned index and the current
   * term into the record before it takes the next Ready.
   */
  propose(bytes: number): Proposed {
    return this.leadership?.propose(bytes) ?? { refused: 'not-leader' };
  }

  /** Whether the last Ready deferred messages to some follower. See `RaftConfig.isThrifty`. */
  get withholds(): boolean {
    return this.leadership?.withholds ?? false;
  }

  /** Makes the next Ready include all deferred messages. */
  release(): void {
    this.leadership?.release();
  }

  /**
   * Returns the progress of all members in order of id, or an empty list on a non-leader. This allocates, and is meant
   * for status and metrics.
   */
  progress(): readonly ProgressStatus[] {
    return this.leadership?.status() ?? NOBODY;
  }

  /**
   * The target of the leadership transfer in progress, or zero if there is none. The caller holds new requests until
   * the transfer ends.
   */
  get successor(): ReplicaId {
    return this.leadership?.successor ?? 0;
  }

  /** Whether this replica led the previous term and ended it with a leadership transfer. */
  get hasHandedOver(): boolean {
    return this.handedOver !== 0 && this.handedOver === this.term - 1;
  }

  /** The replica that was sent `timeoutNow` when this replica last stopped leading. Zero if there was no transfer. */
  get heir(): ReplicaId {
    return this.#heir;
  }

  protected endLeadership({ hasCalled, successor, term }: Leadership): void {
    this.#heir = hasCalled ? successor : 0;
    if (hasCalled) this.handedOver = term;
  }

  /** Whether this replica is the leader and has an entry or a read that is waiting for a quorum. */
  get awaitsQuorum(): boolean {
    return this.leadership?.awaitsQuorum ?? false;
  }

  /**
   * Starts a leadership transfer to the healthiest caught-up follower, ignoring the retry backoff. Used when this
   * replica is about to leave. Returns false if it is not the leader or no follower is eligible.
   */
  handOver(): boolean {
    return this.leadership?.handOver('full', this.candidacy.health, true) ?? false;
  }

  /** Returns whether `transferLeadershipTo(id)` would start a transfer now. */
  mayHandOverTo(id: ReplicaId): boolean {
    return this.successor === 0 && (this.leadership?.heir('full', false, id) ?? 0) !== 0;
  }

  /**
   * Starts a leadership transfer to `id`, unless one is in progress. Returns false if this replica is not the leader,
   * the follower is not eligible, or the backoff after a failed transfer has not elapsed.
   */
  handOverTo(id: ReplicaId): boolean {
    return this.leadership?.handOver('full', this.candidacy.health, false, id) ?? false;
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
  beginChange(wanted: Members): Configuration | ChangeRefusal | 'not-leader' {
    return this.leadership?.beginChange(wanted) ?? 'not-leader';
  }

  /**
   * Returns the configuration that leaves the joint one, once that is committed, and null otherwise. The caller must
   * propose it immediately.
   */
  endChange(): Configuration | null {
    return this.leadership?.endChange() ?? null;
  }

  /**
   * Appends a configuration entry of `bytes`. `conf` must be the result of a call to `beginConfChange` or
   * `endConfChange` just before.
   */
  proposeConf(bytes: number, conf: Configuration): Proposed {
    if (this.leadership === null || this.leadership.hasCalled) return { refused: 'not-leader' };
    return { index: this.leadership.proposeConf(bytes, conf) };
  }

  /** The voters whose disks are full, if they block writes. Otherwise empty. */
  get roomless(): readonly ReplicaId[] {
    return this.leadership?.roomless(this.candidacy.health) ?? NOBODY;
  }

  /** Returns the health that a follower last reported. */
  healthOf(id: ReplicaId): Health {
    return this.leadership?.healthOf(id) ?? 'well';
  }

  /** Returns whether a follower is reachable and close to the end of the leader's log. */
  keepsUp(id: ReplicaId): boolean {
    return this.leadership?.keepsUp(id) ?? false;
  }

  /** Returns whether a follower has acknowledged all entries up to `index`. */
  isHeldBy(id: ReplicaId, index: number): boolean {
    return this.leadership?.isHeldBy(id, index) ?? false;
  }

  /** Returns whether the next entry that a follower needs has been compacted. */
  wantsSnapshot(id: ReplicaId): boolean {
    return this.leadership?.wantsSnapshot(id) ?? false;
  }

  /**
   * Sends a snapshot message to `id`, whose node has already received the complete snapshot file. Returns false if the
   * follower no longer needs a snapshot, or if the log has been compacted past this one.
   */
  offerSnapshot(id: ReplicaId, point: SnapshotPoint): boolean {
    return this.leadership?.offerSnapshot(id, point) ?? false;
  }

  /**
   * Reports that sending a snapshot to `id` failed. If the follower still needs one, a later Ready requests it again.
   */
  snapshotFailed(id: ReplicaId): void {
    this.leadership?.snapshotFailed(id);
  }

  /** This replica's own disk health. */
  get health(): Health {
    return this.candidacy.health;
  }
}
