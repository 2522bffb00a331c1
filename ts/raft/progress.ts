import { invariant } from '../base/invariant.js';
import type { RaftConfig } from './config.js';
import { EMPTY, type Health, type ReplicaId } from './messages.js';
import type { RaftLog } from './raft-log.js';
import type { SnapshotPosition } from './ready.js';

/**
 * The replication state of a follower.
 *
 * - probe: the leader is searching for the last matching entry, with one append in flight at a time.
 * - replicate: the logs match up to `match`, and appends are pipelined.
 * - snapshot: the next entry that the follower needs is compacted, or a snapshot was forced. The follower gets only
 *   heartbeats until a snapshot arrives.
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
  readonly beyondRetention: boolean;
  /** The last index of the snapshot that the member's node has received, or zero if there is none. */
  readonly snapshotIndex: number;
  readonly inflightMessages: number;
  readonly inflightBytes: number;
}

/** Returns the status of the leader itself. */
function leaderProgressStatus(id: ReplicaId, { durable, last }: RaftLog): ProgressStatus {
  const defaults = { beyondRetention: false, snapshotIndex: 0, inflightMessages: 0, inflightBytes: 0 };
  return { id, state: 'replicate', match: durable, next: last + 1, active: true, ...defaults };
}

/**
 * The leader's view of one follower, for one term.
 *
 * Invariant: match < next. In the replicate state, the entries in (match, next) are in flight.
 */
export class Progress {
  readonly id: ReplicaId;
  /** The replication session: a number that replies echo, so that stale replies can be ignored. */
  readonly session: number;
  readonly inflights: Inflights;
  /** The latest read round that was sent to the follower. */
  sentRound = 0;
  /** The latest read round that the follower has echoed. */
  ackedRound = 0;
  heartbeatDue = false;
  /** The level of this follower's leaky bucket in `CatchUpLimiter`. */
  catchUpBytes = 0;
  /** The health that the follower last reported. */
  health: Health = 'healthy';
  /** If not zero, the follower stays in the snapshot state until it has installed a snapshot at this index or later. */
  forcedSnapshotIndex = 0;
  #sentCommit = 0; // The commit index that the follower will have once all messages in flight arrive.
  #state: ProgressState = 'probe';
  #match = 0;
  #next: number;
  #active = false; // Responded in the current check-quorum window.
  #inactiveLastWindow = false; // Did not respond during the entire previous window.
  #positionKnown = false;
  #probeInFlight = false; // Probe state only. The next two fields are the last index and size of that probe.
  #probeLast = 0;
  #probeBytes = 0;
  #nextProbeEmpty = false; // Probe state: the last probe was rejected or lost, so send no entries with the next.
  // True while a periodic heartbeat is unanswered. Its reply triggers a check for lost appends, which uses the next two
  // fields: the values of `match` and `next - 1` at the previous check.
  #lossCheckPending = false;
  #matchAtLastCheck = 0;
  #lastSentAtLastCheck = 0;
  #lossSuspected = false; // Replicate state: appends made no progress between two checks.
  // Snapshot state: when to list the follower in `Ready.needSnapshot`.
  #snapshotRequest: 'none' | 'when-active' | 'now' | 'requested' = 'none';
  // Snapshot state: the snapshot that the follower's node has received.
  #offeredSnapshot: SnapshotPosition | null = null;
  #snapshotMessageDue = false;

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

  get inactiveLastWindow(): boolean {
    return this.#inactiveLastWindow;
  }

  /** Whether the follower has responded recently. Initially true, until a whole window passes without a response. */
  get reachable(): boolean {
    return this.#active || !this.#inactiveLastWindow;
  }

  /**
   * Whether the follower's position was established in this term. Until then `match` is only a lower bound, and an
   * up-to-date follower of a new leader can appear to be far behind. Also true once a snapshot is needed or forced,
   * even without a response.
   */
  get positionKnown(): boolean {
    return this.#positionKnown;
  }

  /** Whether the next append must carry no entries. */
  get sendsEmptyAppend(): boolean {
    return this.#state === 'probe' ? this.#nextProbeEmpty : this.#lossSuspected && this.inflights.full;
  }

  /**
   * Whether the appends in flight may have been lost. The leader then sends another append, even an empty one. If they
   * were lost, the follower rejects it, and the leader probes again.
   */
  get lossSuspected(): boolean {
    return this.#lossSuspected;
  }

  /** Returns whether an append should be sent now, given the last index of the leader's log. */
  shouldSendAppend(last: number): boolean {
    switch (this.#state) {
      case 'probe':
        return !this.#probeInFlight;
      case 'replicate':
        return this.#lossSuspected || (this.#next <= last && !this.inflights.full);
      case 'snapshot':
        return false;
    }
  }

  /** Records a sent append with the entries [next, last]. For an empty append, `last` is `next - 1`. */
  onAppendSent(last: number, bytes: number): void {
    this.#lossSuspected = false;
    if (this.#state === 'probe') {
      this.#probeInFlight = true;
      this.#probeLast = last;
      this.#probeBytes = bytes;
    } else if (last >= this.#next) {
      this.inflights.add(last, bytes);
      this.#next = last + 1;
    }
  }

  /**
   * Returns whether the follower needs a heartbeat only to learn the commit index. It does not while appends are in
   * flight: either the next append carries the commit index, or the last acknowledgement triggers this check again.
   */
  needsCommitUpdate(commit: number): boolean {
    return (
      this.#state === 'replicate' && this.inflights.count === 0 && Math.min(commit, this.#match) > this.#sentCommit
    );
  }

  /** Records that `commit` was sent. The follower can commit only up to the entries that it was sent. */
  onCommitSent(commit: number): void {
    this.#sentCommit = Math.max(this.#sentCommit, Math.min(commit, this.#next - 1));
  }

  /** Called for every reply from the follower. */
  markActive(): void {
    this.#active = true;
    this.#inactiveLastWindow = false;
  }

  /** Called at the end of each check-quorum window. */
  endWindow(): void {
    this.#inactiveLastWindow = !this.#active;
    this.#active = false;
  }

  /** Records that the entries up to `index` are durable on the follower and match. Returns true if `match` advanced. */
  acknowledge(index: number): boolean {
    const advanced = index > this.#match;
    if (advanced) {
      this.#match = index;
      this.#next = Math.max(this.#next, index + 1);
    }
    if (this.#state === 'replicate') this.inflights.freeUpTo(index);
    return advanced;
  }

  /**
   * Called after `acknowledge` for an accepted append. Switches to the replicate state if the reply confirms the probe.
   */
  onAppendAccepted(): void {
    if (this.#state === 'probe' && this.#match >= this.#next - 1) this.#becomeReplicate();
  }

  /**
   * Handles the follower's rejection of an append whose preceding entry was at `rejectedIndex`, and probes again from
   * `matchHint`.
   *
   * Returns false if the rejection is stale, which happens when messages are reordered.
   */
  onAppendRejected(rejectedIndex: number, matchHint: number): boolean {
    if (this.#state === 'snapshot' || rejectedIndex <= this.#match) return false;
    if (this.#state === 'probe' && rejectedIndex !== this.#next - 1) return false;
    this.becomeProbe();
    this.#next = Math.max(this.#match + 1, Math.min(matchHint + 1, rejectedIndex));
    this.#nextProbeEmpty = this.#next - 1 > this.#match;
    return true;
  }

  /** Called when a periodic heartbeat is sent. */
  onHeartbeatSent(): void {
    this.heartbeatDue = false;
    this.#lossCheckPending = true;
  }

  /**
   * Called after `acknowledge` for a heartbeat reply. Once per periodic heartbeat, treats a probe, append or snapshot
   * message that has made no progress as possibly lost, and schedules a retry.
   */
  onHeartbeatReply(): void {
    if (!this.#lossCheckPending) return;
    this.#lossCheckPending = false;
    if (this.#state === 'probe') {
      if (this.#probeInFlight) this.#nextProbeEmpty = true;
      this.#probeInFlight = false;
    } else if (this.#state === 'replicate') {
      this.#lossSuspected = this.#match === this.#matchAtLastCheck && this.#match < this.#lastSentAtLastCheck;
    } else {
      if (this.#snapshotRequest === 'when-active') this.#snapshotRequest = 'now';
      this.#snapshotMessageDue = this.#offeredSnapshot !== null;
    }
    this.#matchAtLastCheck = this.#match;
    this.#lastSentAtLastCheck = this.#next - 1;
  }

  /** Abandons the messages in flight, and resumes probing at `match + 1`. */
  becomeProbe(): void {
    this.#resetState('probe');
    this.#next = this.#match + 1;
  }

  /** Enters the snapshot state. For an inactive follower, the snapshot is requested only after it responds again. */
  becomeSnapshot(): void {
    this.#resetState('snapshot');
    this.#positionKnown = true;
    this.#snapshotRequest = this.#active ? 'now' : 'when-active';
  }

  /** Returns true once when a snapshot should be requested for this follower. */
  takeSnapshotRequest(): boolean {
    if (this.#snapshotRequest !== 'now') return false;
    this.#snapshotRequest = 'requested';
    return true;
  }

  status(beyondRetention: boolean): ProgressStatus {
    const { id, state, match, next, reachable: active } = this;
    const snapshotIndex = this.#offeredSnapshot?.index ?? 0;
    const { count: inflightMessages, bytes: inflightBytes } = this.inflights;
    return { id, state, match, next, active, beyondRetention, snapshotIndex, inflightMessages, inflightBytes };
  }

  get offeredSnapshot(): SnapshotPosition | null {
    return this.#offeredSnapshot;
  }

  /** Records that the follower's node has received the whole snapshot, and schedules the snapshot message. */
  offerSnapshot(snapshot: SnapshotPosition): void {
    this.#offeredSnapshot = snapshot;
    this.#snapshotMessageDue = true;
  }

  /**
   * Returns the snapshot to announce, or null. It is announced when it is offered, and again after each periodic
   * heartbeat until the follower acknowledges it.
   */
  takeSnapshotToSend(): SnapshotPosition | null {
    if (!this.#snapshotMessageDue) return null;
    this.#snapshotMessageDue = false;
    return this.#offeredSnapshot;
  }

  /** Discards the failed snapshot. Another one is requested after the follower's next heartbeat reply. */
  onSnapshotFailed(): void {
    this.#offeredSnapshot = null;
    this.#snapshotMessageDue = false;
    this.#snapshotRequest = 'when-active';
  }

  #becomeReplicate(): void {
    const last = this.#probeLast;
    const bytes = this.#probeBytes;
    this.#resetState('replicate');
    this.#positionKnown = true;
    if (last < this.#next) return;
    // The probe's entries follow an entry that matched, so count them as in flight instead of resending them.
    this.inflights.add(last, bytes);
    this.#next = last + 1;
  }

  #resetState(state: ProgressState): void {
    this.#state = state;
    this.inflights.reset();
    this.#probeInFlight = false;
    this.#probeLast = 0;
    this.#probeBytes = 0;
    this.#nextProbeEmpty = false;
    this.#lossSuspected = false;
    this.#snapshotRequest = 'none';
    this.#offeredSnapshot = null;
    this.#snapshotMessageDue = false;
    this.#sentCommit = Math.min(this.#sentCommit, this.#match);
    invariant(this.#match < this.#next, 'match < next', this.#match, this.#next);
  }
}

/**
 * The unacknowledged appends to one follower, oldest first, limited by message count and by bytes.
 *
 * The message that crosses `bytesMax` is still admitted, so an entry larger than the window can be sent.
 */
export class Inflights {
  readonly #messagesMax: number;
  readonly #bytesMax: number;
  #lastIndexes = new Float64Array(8); // Ring buffer: the last entry index of each message.
  #sizes = new Float64Array(8); // Ring buffer: the log bytes of each message.
  #head = 0;
  #count = 0;
  #bytes = 0;

  constructor(messagesMax: number, bytesMax: number) {
    this.#messagesMax = messagesMax;
    this.#bytesMax = bytesMax;
  }

  get count(): number {
    return this.#count;
  }

  get bytes(): number {
    return this.#bytes;
  }

  get full(): boolean {
    return this.#count >= this.#messagesMax || this.#bytes >= this.#bytesMax;
  }

  /** Records a sent append whose last entry has index `last`. */
  add(last: number, bytes: number): void {
    invariant(
      !this.full,
      'the in-flight window must not be full when sending: messages, bytes',
      this.#count,
      this.#bytes,
    );
    if (this.#count === this.#lastIndexes.length) this.#grow();
    const slot = (this.#head + this.#count) % this.#lastIndexes.length;
    this.#lastIndexes[slot] = last;
    this.#sizes[slot] = bytes;
    this.#count += 1;
    this.#bytes += bytes;
  }

  /** Removes the appends that an acknowledgement of `index` covers. */
  freeUpTo(index: number): void {
    while (this.#count > 0 && (this.#lastIndexes[this.#head] as number) <= index) {
      this.#bytes -= this.#sizes[this.#head] as number;
      this.#head = (this.#head + 1) % this.#lastIndexes.length;
      this.#count -= 1;
    }
  }

  reset(): void {
    this.#head = 0;
    this.#count = 0;
    this.#bytes = 0;
  }

  #grow(): void {
    this.#lastIndexes = growRing(this.#lastIndexes, this.#head);
    this.#sizes = growRing(this.#sizes, this.#head);
    this.#head = 0;
  }
}

function growRing(ring: Float64Array<ArrayBuffer>, head: number): Float64Array<ArrayBuffer> {
  const larger = new Float64Array(ring.length * 2);
  larger.set(ring.subarray(head), 0);
  larger.set(ring.subarray(0, head), ring.length - head);
  return larger;
}

/** The leader's `Progress` for every other member of the group, for one term. */
export class ProgressTracker {
  readonly #config: RaftConfig;
  readonly #log: RaftLog;
  readonly #byId = new Map<ReplicaId, Progress>();
  /** The values of `#byId`. They are visited several times per entry, which is cheaper in an array. */
  #all: readonly Progress[] = [];
  #lastSession = 0;
  #anyDiskFull = false;

  constructor(config: RaftConfig, log: RaftLog) {
    this.#config = config;
    this.#log = log;
    this.syncWithConfiguration();
  }

  get(id: ReplicaId): Progress | undefined {
    return this.#byId.get(id);
  }

  get isEmpty(): boolean {
    return this.#all.length === 0;
  }

  [Symbol.iterator](): Iterator<Progress> {
    return this.#all.values();
  }

  /** The highest session number that was assigned in this term. */
  get lastSession(): number {
    return this.#lastSession;
  }

  // SAFETY: a new member is not contacted until the entry that adds it is committed.
  // Claim:   the leader never contacts a replica under an id that is later assigned to a different replica.
  // Why:     an id is reused only if the entry that introduced it is overwritten. A new member starts as a learner, and
  //          learners are tracked only from the committed configuration. Every voter was a learner before, so its id is
  //          already committed.
  // Tested:  transcripts/members-truncated.txt
  /**
   * Tracks the voters of the current configuration and all members of the committed one, and drops all others. A
   * removed member thus receives messages until its removal is committed, so it usually learns of the removal.
   */
  syncWithConfiguration(): void {
    const { confs, commit } = this.#log;
    const committed = confs.at(commit);
    const isTracked = (id: ReplicaId) => confs.current.isVoter(id) || committed.includes(id);
    for (const id of this.#byId.keys()) if (!isTracked(id)) this.#byId.delete(id);
    for (const id of [...confs.current.allVoters, ...committed.allVoters, ...committed.learners]) {
      if (id !== this.#config.id && !this.#byId.has(id)) this.resetProgress(id);
    }
    this.#all = [...this.#byId.values()];
  }

  /** Starts a new replication session with `id`, and discards any earlier progress. */
  resetProgress(id: ReplicaId): void {
    this.#lastSession += 1;
    const { inflightMessagesMax, inflightBytesMax } = this.#config;
    const inflights = new Inflights(inflightMessagesMax, inflightBytesMax);
    this.#byId.set(id, new Progress(id, this.#lastSession, this.#log.last + 1, inflights));
    this.#all = [...this.#byId.values()];
  }

  updateHealth(follower: Progress, health: Health): void {
    if (follower.health === health) return;
    follower.health = health;
    this.#anyDiskFull = [...this].some((other) => other.health === 'full');
  }

  /**
   * Returns the voters whose disks are full, if they block writes: either the leader's disk is full, or the reachable
   * voters with free space are not a quorum. Otherwise returns an empty list.
   */
  blockingFullDisks(leaderHealth: Health): readonly ReplicaId[] {
    if (!this.#anyDiskFull && leaderHealth !== 'full') return EMPTY;
    const { id } = this.#config;
    const { current } = this.#log.confs;
    const isFull = (voter: ReplicaId) => (voter === id ? leaderHealth : this.get(voter)?.health) === 'full';
    const full = current.allVoters.filter(isFull);
    // The leader has no `Progress`, so `reachable` is undefined for it, and it counts as reachable.
    const canAppend = (voter: ReplicaId) => !isFull(voter) && this.get(voter)?.reachable !== false;
    return leaderHealth !== 'full' && current.voteResult(canAppend) === 'won' ? EMPTY : full;
  }

  /**
   * Returns the index up to which the log may be compacted: the lowest match index among the followers, capped at the
   * leader's durable and commit indexes. Followers that lag too far are ignored (see `#isBeyondRetention`).
   */
  minRetainedMatch(): number {
    let minMatch = Math.min(this.#log.durable, this.#log.commit);
    for (const follower of this) {
      if (follower.match < minMatch && !this.#isBeyondRetention(follower)) minMatch = follower.match;
    }
    return minMatch;
  }

  status(): ProgressStatus[] {
    const { id } = this.#config;
    const { current } = this.#log.confs;
    const members = [...new Set([...current.allVoters, ...current.learners])].sort((a, b) => a - b);
    return members.flatMap((member) => {
      if (member === id) return [leaderProgressStatus(id, this.#log)];
      const follower = this.get(member); // Undefined for a learner whose addition is not committed yet.
      return follower === undefined ? [] : [follower.status(this.#isBeyondRetention(follower))];
    });
  }

  /**
   * Returns whether the follower lags so far that the log is no longer retained for it. It still receives any entries
   * that remain in the log.
   *
   * A new leader starts every match index at zero, so a follower does not count as lagging until its position is known,
   * or until it has been silent for a whole check-quorum window.
   */
  #isBeyondRetention(follower: Progress): boolean {
    if (follower.state === 'snapshot') return true;
    if (!follower.positionKnown && !follower.inactiveLastWindow) return false;
    if (follower.positionKnown && follower.match < this.#log.compacted) return true;
    return this.#log.bytesBetween(follower.match, this.#log.last) > this.#config.catchUpBytesMax;
  }
}
