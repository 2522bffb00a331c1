import type { Inflights } from './inflights.js';
import { invariant } from './invariant.js';
import type { Health, ReplicaId } from './messages.js';
import type { RaftLog } from './raft-log.js';
import type { SnapshotPoint } from './ready.js';

/**
 * The replication state of a follower.
 *
 * - probe: the leader is searching for the last matching entry, with one append in flight at a time.
 * - replicate: the logs match up to `match`, and appends are pipelined.
 * - snapshot: the next entry that the follower needs is compacted. It gets only heartbeats until a snapshot arrives.
 */
export type ProgressState = 'probe' | 'replicate' | 'snapshot';

/** One member's progress as returned by `RaftNode.progress()`, for status and metrics. */
export interface ProgressStatus {
  readonly id: ReplicaId;
  readonly state: ProgressState;
  /** The highest index that is known to be durable on the member and to match the leader's log. */
  readonly match: number;
  /** The index of the next entry to send. */
  readonly next: number;
  /** Whether the member has responded in the current or the previous check-quorum window. */
  readonly active: boolean;
  /**
   * Whether the log is no longer retained for the member: it lags by more than `catchUpBytesMax`, or needs a snapshot.
   */
  readonly outrun: boolean;
  /** The last index of the snapshot that the member's node has received, or zero if there is none. */
  readonly offered: number;
  readonly inflightMessages: number;
  readonly inflightBytes: number;
}

/** Returns the status of the leader itself. */
export function ownStatus(id: ReplicaId, { durable, last }: RaftLog): ProgressStatus {
  const nothing = { outrun: false, offered: 0, inflightMessages: 0, inflightBytes: 0 };
  return { id, state: 'replicate', match: durable, next: last + 1, active: true, ...nothing };
}

/**
 * The leader's view of one follower, for one term.
 *
 * Invariant: match < next. In the replicate state, the entries in (match, next) are in flight.
 */
export class Progress {
  readonly id: ReplicaId;
  /** The replication session. It is unique within the term, so replies from before a progress reset can be ignored. */
  readonly session: number;
  readonly inflights: Inflights;
  /** The latest read round that was sent to the follower. */
  toldRound = 0;
  /** The latest read round that the follower has echoed. */
  ackedRound = 0;
  heartbeatDue = false;
  /**
   * Whether entries and read rounds may be deferred, as the follower was not in the last quorum. See
   * `ThriftyReplication`.
   */
  isSparedEntries = false;
  isSparedRounds = false;
  /** The level of this follower's leaky bucket in `CatchUpLimiter`. */
  pacedBytes = 0;
  /** The health that the follower last reported. */
  health: Health = 'well';
  #toldCommit = 0; // The commit index that the follower will have once all messages in flight arrive.
  #state: ProgressState = 'probe';
  #match = 0;
  #next: number;
  #active = false; // Responded in the current check-quorum window.
  #absent = false; // Did not respond during the entire previous window.
  #settled = false;
  #probing = false; // Probe state only. The next two fields are the last index and size of that probe.
  #probeLast = 0;
  #probeBytes = 0;
  #probesEmpty = false; // Probe state: the last probe was rejected or lost, so send no entries with the next.
  // A periodic heartbeat is unanswered. Its reply triggers a check for lost appends, which compares the progress with
  // the next two fields: `match` and `next - 1` at the previous check.
  #checking = false;
  #matchThen = 0;
  #sentThen = 0;
  #nudge = false; // Replicate state: appends made no progress between two checks.
  // Snapshot state: when to list the follower in `Ready.needSnapshot`.
  #need: 'none' | 'when-active' | 'now' | 'requested' = 'none';
  #offered: SnapshotPoint | null = null; // Snapshot state: the snapshot that the follower's node has received.
  #offerDue = false;

  constructor(id: ReplicaId, session: number, next: number, inflights: Inflights) {
    this.id = id;
    this.session = session;
    this.inflights = inflights;
    this.#next = next;
  }

  get state(): ProgressState {
    return this.#state;
  }

  get match(): number {
    return this.#match;
  }

  get next(): number {
    return this.#next;
  }

  get active(): boolean {
    return this.#active;
  }

  get absent(): boolean {
    return this.#absent;
  }

  /** Whether the follower has responded recently. Initially true, until a whole window passes without a response. */
  get reachable(): boolean {
    return this.#active || !this.#absent;
  }

  /**
   * Whether the follower's position was established in this term. Until then `match` is only a lower bound, and an
   * up-to-date follower of a new leader can appear to be far behind.
   */
  get settled(): boolean {
    return this.#settled;
  }

  /** Whether the next append must carry no entries. */
  get asksOnly(): boolean {
    return this.#state === 'probe' ? this.#probesEmpty : this.#nudge && this.inflights.full;
  }

  /**
   * Whether the appends in flight may be lost. The leader then sends another append, even an empty one, which the
   * follower rejects if they are.
   */
  get nudged(): boolean {
    return this.#nudge;
  }

  /** Returns whether an append should be sent now, given the last index of the leader's log. */
  wants(last: number): boolean {
    switch (this.#state) {
      case 'probe':
        return !this.#probing;
      case 'replicate':
        return this.#nudge || (this.#next <= last && !this.inflights.full);
      case 'snapshot':
        return false;
    }
  }

  /** Records a sent append with the entries [next, last]. For an empty append, `last` is `next - 1`. */
  sent(last: number, bytes: number): void {
    this.#nudge = false;
    if (this.#state === 'probe') {
      this.#probing = true;
      this.#probeLast = last;
      this.#probeBytes = bytes;
    } else if (last >= this.#next) {
      this.inflights.add(last, bytes);
      this.#next = last + 1;
    }
  }

  /**
   * Returns whether the commit index needs a message of its own. That is never the case while appends are in flight:
   * the next append carries it, and otherwise the last acknowledgement triggers this check again.
   */
  missesCommit(commit: number): boolean {
    return (
      this.#state === 'replicate' && this.inflights.count === 0 && Math.min(commit, this.#match) > this.#toldCommit
    );
  }

  /** Records that `commit` was sent. The follower can commit only up to the entries that it was sent. */
  toldCommit(commit: number): void {
    this.#toldCommit = Math.max(this.#toldCommit, Math.min(commit, this.#next - 1));
  }

  /** Called for every reply from the follower. */
  heard(): void {
    this.#active = true;
    this.#absent = false;
  }

  /** Called at the end of each check-quorum window. */
  endWindow(): void {
    this.#absent = !this.#active;
    this.#active = false;
  }

  /** Records that the entries up to `index` are durable on the follower and match. Returns true if `match` advanced. */
  acknowledge(index: number): boolean {
    const advanced = index > this.#match;
    if (advanced) {
      this.#match = index;
      this.#next = Math.max(this.#next, index + 1);
    }
    if (this.#state === 'replicate') this.inflights.free(index);
    return advanced;
  }

  /**
   * Called after `acknowledge` for an accepted append. Switches to the replicate state if the reply confirms the probe.
   */
  appendGranted(): void {
    if (this.#state === 'probe' && this.#match >= this.#next - 1) this.#replicate();
  }

  /**
   * Handles the follower's rejection of an append whose preceding entry was at `rejectedIndex`, and probes again from
   * `matchHint`.
   *
   * Returns false if the rejection is stale, which happens when messages are reordered.
   */
  refuse(rejected: number, guess: number): boolean {
    if (this.#state === 'snapshot' || rejected <= this.#match) return false;
    if (this.#state === 'probe' && rejected !== this.#next - 1) return false;
    this.probe();
    this.#next = Math.max(this.#match + 1, Math.min(guess + 1, rejected));
    this.#probesEmpty = this.#next - 1 > this.#match;
    return true;
  }

  /** Called when a periodic heartbeat is sent. */
  heartbeatLeft(): void {
    this.heartbeatDue = false;
    this.#checking = true;
  }

  /**
   * Called after `acknowledge` for a heartbeat reply. Once per periodic heartbeat, treats a probe, append or snapshot
   * message that has made no progress as possibly lost, and schedules a retry.
   */
  heartbeatAnswered(): void {
    if (!this.#checking) return;
    this.#checking = false;
    if (this.#state === 'probe') {
      if (this.#probing) this.#probesEmpty = true;
      this.#probing = false;
    } else if (this.#state === 'replicate') {
      this.#nudge = this.#match === this.#matchThen && this.#match < this.#sentThen;
    } else {
      if (this.#need === 'when-active') this.#need = 'now';
      this.#offerDue = this.#offered !== null;
    }
    this.#matchThen = this.#match;
    this.#sentThen = this.#next - 1;
  }

  /** Abandons the messages in flight, and resumes probing at `match + 1`. */
  probe(): void {
    this.#enter('probe');
    this.#next = this.#match + 1;
  }

  /** Enters the snapshot state. For an inactive follower, the snapshot is requested only after it responds again. */
  lack(): void {
    this.#enter('snapshot');
    this.#settled = true;
    this.#need = this.#active ? 'now' : 'when-active';
  }

  /** Returns true once when a snapshot should be requested for this follower. */
  takeNeed(): boolean {
    if (this.#need !== 'now') return false;
    this.#need = 'requested';
    return true;
  }

  status(outrun: boolean): ProgressStatus {
    const { id, match, next, reachable: active, inflights } = this;
    const offered = this.#offered?.index ?? 0;
    const inflight = { inflightMessages: inflights.count, inflightBytes: inflights.bytes };
    return { id, state: this.#state, match, next, active, outrun, offered, ...inflight };
  }

  get offered(): SnapshotPoint | null {
    return this.#offered;
  }

  /** Records that the follower's node has received the snapshot file, and schedules the snapshot message. */
  offer(point: SnapshotPoint): void {
    this.#offered = point;
    this.#offerDue = true;
  }

  /**
   * Returns the snapshot to announce, or null. It is announced when it is offered, and again after each periodic
   * heartbeat until the follower acknowledges it.
   */
  takeOffer(): SnapshotPoint | null {
    if (!this.#offerDue) return null;
    this.#offerDue = false;
    return this.#offered;
  }

  /** Discards the failed snapshot. Another one is requested after the follower's next heartbeat reply. */
  snapshotFailed(): void {
    this.#offered = null;
    this.#offerDue = false;
    this.#need = 'when-active';
  }

  #replicate(): void {
    const last = this.#probeLast;
    const bytes = this.#probeBytes;
    this.#enter('replicate');
    this.#settled = true;
    if (last < this.#next) return;
    // The probe's entries follow an entry that matched, so count them as in flight instead of resending them.
    this.inflights.add(last, bytes);
    this.#next = last + 1;
  }

  #enter(state: ProgressState): void {
    this.#state = state;
    this.inflights.reset();
    this.#probing = false;
    this.#probeLast = 0;
    this.#probeBytes = 0;
    this.#probesEmpty = false;
    this.#nudge = false;
    this.#need = 'none';
    this.#offered = null;
    this.#offerDue = false;
    this.#toldCommit = Math.min(this.#toldCommit, this.#match);
    invariant(this.#match < this.#next, 'match < next', this.#match, this.#next);
  }
}
