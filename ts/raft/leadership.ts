import type { RaftConfig } from './config.js';
import type { Configuration, Members } from './configuration.js';
import { Followers } from './followers.js';
import { invariant } from './invariant.js';
import { beginChange, type ChangeRefusal, endChange, hasLeft, keepsUp } from './member-change.js';
import type { AppendReply, Health, HeartbeatReply, Message, ReplicaId } from './messages.js';
import { Pace } from './pacing.js';
import type { Progress, ProgressStatus } from './progress.js';
import { QuorumWindow } from './quorum-window.js';
import type { RaftLog } from './raft-log.js';
import type { ReadOnly } from './read-only.js';
import type { Proposed, SnapshotPoint } from './ready.js';
import { Telling } from './telling.js';
import { Thrift } from './thrift.js';
import { Transfer } from './transfer.js';

export const NOBODY: readonly never[] = Object.freeze([]);

/**
 * The state of a leader for one term: follower progress, commit, reads and leadership transfer.
 *
 * Handling an input only updates state. Messages are built by `sendMessages`, which runs once per Ready. All proposals
 * of a turn therefore share an append, and every message carries the latest commit index and read round.
 */
export class Leadership {
  readonly term: number;
  readonly #config: RaftConfig;
  readonly #log: RaftLog;
  readonly #reads: ReadOnly;
  readonly #pace: Pace;
  readonly #window: QuorumWindow;
  readonly #transfer: Transfer;
  readonly #followers: Followers;
  readonly #telling: Telling;
  readonly #thrift: Thrift;
  #truncatable: number;
  #lacking: ReplicaId[] = []; // Followers to list in the next `Ready.needSnapshot`.
  #news = true;
  #heartbeatElapsed = 0;
  #confsPending: boolean; // True while the latest configuration is uncommitted.

  /** The log must not yet contain an entry of `term`. */
  constructor(config: RaftConfig, log: RaftLog, reads: ReadOnly, term: number, truncatable: number) {
    invariant(log.lastTerm < term, 'a new leader must have no entries of its term: last term, term', log.lastTerm, term);
    // SAFETY: after a restart, the oldest known configuration may be ahead of the recovered commit index. Its entry is
    // committed, so every leader has it (Raft paper, §5.4.3). The commit index must advance to it now: snapshots from
    // before that entry are never sent, and the leader may need to send a snapshot to reach a quorum.
    // Tested:  test/raft/rules.test.ts
    if (log.confs.settled <= log.last) log.commitTo(log.confs.settled);
    this.term = term;
    this.#config = config;
    this.#log = log;
    this.#reads = reads;
    this.#truncatable = truncatable;
    this.#followers = new Followers(config, log);
    this.#pace = new Pace(config, log, this.#followers);
    this.#telling = new Telling(config.id, term, log, reads, this.#pace);
    this.#thrift = new Thrift(log, reads, this.#followers);
    this.#confsPending = log.confs.index > log.commit;
    this.#window = new QuorumWindow(config.electionTicks);
    this.#transfer = new Transfer(config.electionTicks);
  }

  /** Whether `sendMessages` may have something to send. */
  get news(): boolean {
    return this.#news;
  }

  /** Whether the last call to `sendMessages` deferred some follower. */
  get withholds(): boolean {
    return this.#thrift.withholds;
  }

  /** Makes the next call to `sendMessages` include all deferred followers. */
  release(): void {
    this.#thrift.release();
    this.#news = true;
  }

  /**
   * The index up to which followers may compact their logs, because every member for which the log is retained has
   * those entries. Never decreases.
   */
  get truncatable(): number {
    return this.#truncatable;
  }

  /**
   * The index up to which the leader may compact its own log. It decreases when a follower that was excluded from
   * retention needs the log again.
   */
  get compactable(): number {
    return Math.min(this.#truncatable, this.#followers.leastMatch());
  }

  /**
   * Whether an entry of this term is committed. Only then is the commit index known to cover all entries that earlier
   * leaders committed.
   */
  get commitIsCurrent(): boolean {
    return this.#log.termAt(this.#log.commit) === this.term;
  }

  /** Whether `timeoutNow` has been sent for the leadership transfer in progress. */
  get hasCalled(): boolean {
    return this.#transfer.called;
  }

  /** Returns whether a follower is reachable and close to the end of the log. */
  keepsUp(id: ReplicaId): boolean {
    return keepsUp(this.#followers.get(id), this.#pace);
  }

  /** The target of the leadership transfer in progress, or zero if there is none. */
  get successor(): ReplicaId {
    return this.#transfer.to;
  }

  /**
   * Starts a leadership transfer to a caught-up follower, unless one is in progress. Returns false if no follower is
   * eligible, or if the backoff after a failed transfer has not elapsed.
   *
   * @param minHealth - The worst health that the transferee may have.
   * @param requiredId - The only acceptable transferee, or zero to choose the healthiest follower.
   */
  handOver(worst: Health, health: Health, now = false, only: ReplicaId = 0): boolean {
    if (this.#transfer.to !== 0) return true;
    const to = this.heir(worst, now, only);
    if (to === 0) return false;
    this.#transfer.begin(to, health === 'stalled');
    this.#news = true;
    return true;
  }

  /** Returns the follower that `transferLeadership` would choose, or zero if there is none. */
  heir(worst: Health, now: boolean, only: ReplicaId): ReplicaId {
    if (!now && !this.#transfer.rested) return 0;
    const { voters } = this.#log.confs.current;
    const mayTakeOver = (f: Progress) =>
      (only === 0 || f.id === only) &&
      voters.includes(f.id) &&
      f.state === 'replicate' &&
      f.reachable &&
      !this.#pace.lacksMuch(f, f.match);
    return this.#transfer.choose(this.#followers, worst, mayTakeOver);
  }

  /** Returns the voters whose disks are full, if they block writes. Otherwise returns an empty list. */
  roomless(health: Health): readonly ReplicaId[] {
    return this.#followers.roomless(health);
  }

  healthOf(id: ReplicaId): Health {
    return this.#followers.get(id)?.health ?? 'well';
  }

  propose(bytes: number): Proposed {
    if (this.#transfer.called) return { refused: 'not-leader' };
    const uncommitted = this.#log.uncommittedBytes;
    if (uncommitted > 0 && uncommitted + bytes > this.#config.uncommittedBytesMax)
      return { refused: 'uncommitted-limit' };
    const index = this.#log.append(this.term, bytes);
    this.#pace.grew(bytes);
    this.logChanged();
    return { index };
  }

  /** Returns the first configuration of a change to `target`, or the reason why the change cannot start now. */
  beginChange(wanted: Members): Configuration | ChangeRefusal {
    const { commitIsCurrent } = this;
    const view = { id: this.#config.id, log: this.#log, followers: this.#followers, pace: this.#pace, commitIsCurrent };
    return beginChange(view, wanted);
  }

  /** Returns the configuration that leaves the joint one, once that is committed, and null otherwise. */
  endChange(): Configuration | null {
    return this.commitIsCurrent ? endChange(this.#log) : null;
  }

  /** Appends a configuration entry, which takes effect immediately. Returns its index. */
  proposeConf(bytes: number, conf: Configuration): number {
    const index = this.#log.append(this.term, bytes, conf);
    this.#confsPending = true;
    this.#followers.adjust();
    this.logChanged();
    return index;
  }

  /** Whether the latest configuration is committed and does not have this leader as a voter. */
  get hasLeft(): boolean {
    return hasLeft(this.#log, this.#config.id);
  }

  /** Called after entries were appended, became durable or were compacted. */
  logChanged(): void {
    this.#news = true;
    this.#advance();
  }

  /** Whether an entry or a read is waiting for a quorum. */
  get awaitsQuorum(): boolean {
    return this.#log.commit < this.#log.last || this.#reads.isOpen;
  }

  /** Called when a read is waiting for the next ReadIndex round. */
  readAsked(): void {
    this.#news = true;
  }

  /** Returns a description of how the reply violates the protocol, or '' if it does not. */
  objection({ session, index, round, from }: AppendReply | HeartbeatReply): string {
    const { sessions } = this.#followers;
    if (session > sessions) return `the reply has session ${session}, but the latest session is ${sessions}`;
    if (this.#followers.get(from)?.session !== session) return ''; // `onReply` ignores it.
    if (round > this.#reads.round) return `the reply has read round ${round}, but the latest round is ${this.#reads.round}`;
    return index > this.#log.last ? `the reply has index ${index}, but the log ends at ${this.#log.last}` : '';
  }

  onReply(m: AppendReply | HeartbeatReply): void {
    const follower = this.#followers.get(m.from);
    if (follower === undefined || follower.session !== m.session) return; // A non-member, or a stale session.
    this.#news = true;
    follower.heard();
    this.#followers.heardHealth(follower, m.health);
    if (m.round > follower.ackedRound) {
      follower.ackedRound = m.round;
      this.#confirmReads();
    }
    if (m.type === 'heartbeatReply') {
      this.#acknowledged(follower, m.index);
      follower.heartbeatAnswered();
    } else if (m.granted) {
      this.#acknowledged(follower, m.index);
      follower.appendGranted();
    } else {
      follower.refuse(m.index, this.#log.lastAtMost(m.hintIndex, m.hintTerm));
    }
  }

  /** Returns whether a follower has acknowledged all entries up to `index`. */
  isHeldBy(id: ReplicaId, index: number): boolean {
    return (this.#followers.get(id)?.match ?? 0) >= index;
  }

  /** Returns whether the next entry that a follower needs has been compacted. */
  wantsSnapshot(id: ReplicaId): boolean {
    return this.#followers.get(id)?.state === 'snapshot';
  }

  /**
   * Queues a snapshot message for a follower whose node has received the snapshot file. Returns false if the follower
   * no longer needs a snapshot, or if the log has been compacted past this one.
   */
  offerSnapshot(id: ReplicaId, point: SnapshotPoint): boolean {
    const follower = this.#followers.get(id);
    if (follower?.state !== 'snapshot' || point.index < this.#log.compacted) return false;
    invariant(point.index <= this.#log.commit, 'a snapshot must contain only committed entries: index, commit', point.index, this.#log.commit);
    follower.offer(point);
    this.#news = true;
    return true;
  }

  snapshotFailed(id: ReplicaId): void {
    const follower = this.#followers.get(id);
    if (follower?.state === 'snapshot') follower.snapshotFailed();
  }

  /** Returns the followers that have come to need a snapshot since the last call. */
  takeLacking(): readonly ReplicaId[] {
    if (this.#lacking.length === 0) return NOBODY;
    const lacking = this.#lacking;
    this.#lacking = [];
    return lacking;
  }

  /** Called when the connection to `id` breaks. All messages in flight are presumed lost. */
  onUnreachable(id: ReplicaId): void {
    const follower = this.#followers.get(id);
    if (follower?.state === 'replicate') follower.probe();
    if (id === this.#transfer.to) this.#transfer.giveUp();
    this.#thrift.reopen();
    this.#news = true;
  }

  // SAFETY: a follower can lose entries that it has acknowledged, through disk corruption.
  // Claim:   the leader never again counts or waits for an acknowledgement of the lost entries.
  // Why:     the follower's progress is reset, and gets a new session. Replies to earlier messages carry an older
  //          session and are ignored.
  // Assumes: the multi-Raft layer calls this before it sends that follower any further message (see log repair).
  // Tested:  transcripts/follower-forgot.txt.
  onForgot(id: ReplicaId): void {
    if (this.#followers.get(id) === undefined) return;
    if (id === this.#transfer.to) this.#transfer.giveUp();
    this.#followers.begin(id);
    this.#news = true;
  }

  /** Advances the leader's timers. Returns false if a check-quorum window ended without responses from a quorum. */
  tick(afterPause: boolean): boolean {
    this.#heartbeatElapsed += 1;
    if (this.#heartbeatElapsed >= this.#config.heartbeatTicks) {
      this.#heartbeatElapsed = 0;
      for (const follower of this.#followers) follower.heartbeatDue = true;
      this.#thrift.reopen();
      this.#news = true;
    }
    if (this.#pace.tick()) this.#news = true;
    this.#transfer.tick();
    if (this.#transfer.to !== 0) this.#news = true;
    if (!this.#window.tick(afterPause)) return true;
    const { id } = this.#config;
    const isHeard = (elector: ReplicaId) => elector === id || this.#followers.get(elector)?.active === true;
    const verdict = this.#log.confs.current.verdict(isHeard);
    for (const follower of this.#followers) follower.endWindow();
    this.#advance();
    return verdict === 'won';
  }

  /** Sends each follower its pending entries, commit index and read round, and the transferee its `timeoutNow`. */
  tell(send: (m: Message) => void): void {
    this.#news = false;
    if (this.#reads.asking && this.commitIsCurrent) {
      this.#reads.open(this.#log.commit);
      this.#confirmReads();
    }
    const isCalm = this.#transfer.to === 0 && !this.#confsPending;
    const maySpare = this.#thrift.begin() && isCalm && this.#config.isThrifty?.() === true;
    for (const follower of this.#followers) {
      if (maySpare && this.#thrift.spares(follower)) continue;
      if (this.#telling.tell(follower, this.#truncatable, send)) this.#lacking.push(follower.id);
    }
    const successor = this.#followers.get(this.#transfer.to);
    if (successor === undefined || !this.#transfer.takeCall(successor, this.#log)) return;
    send({ type: 'timeoutNow', from: this.#config.id, to: successor.id, term: this.term });
  }

  status(): ProgressStatus[] {
    return this.#followers.status();
  }

  #acknowledged(follower: Progress, index: number): void {
    invariant(index <= this.#log.last, 'an acknowledged index must be in the log: index, last', index, this.#log.last);
    const advanced = follower.acknowledge(index);
    if (follower.state === 'snapshot') {
      if (follower.match >= this.#log.compacted) follower.probe();
      // The log was compacted past the installed snapshot, so the follower needs a newer one.
      else if (follower.match >= (follower.offered?.index ?? Number.POSITIVE_INFINITY)) follower.lack();
    }
    if (advanced) this.#advance();
  }

  // SAFETY: linearizable reads use ReadIndex instead of log entries (Raft thesis, §6.4).
  // Claim:   a read's index is at least that of every entry that was committed before the read was requested.
  // Why:     the read index is the commit index at the start of the round, which is after the request. It covers the
  //          entries that earlier leaders committed, because an entry of this term is committed. No later leader can
  //          have committed anything before the round started, because a quorum was still in this term when it echoed
  //          the round.
  // Assumes: round numbers are never reused. A reply counts only within its term and session. A follower replies in its
  //          current term, and only once that term is durable (`Outbox.sendWhenDurable`).
  // Tested:  transcripts/read-new-leader.txt, read-without-quorum.txt, read-reordered.txt; reads.test.ts.
  #confirmReads(): void {
    const round = this.#log.confs.current.reached(this.#ackedRoundOf);
    if (this.#reads.confirm(round)) this.#thrift.onConfirmed(round);
  }

  // SAFETY: the leader sends entries before its own write completes (Raft thesis, §10.2.1), and never commits an entry
  // of an earlier term by counting replicas (Raft paper, §5.4.2).
  // Claim:   a committed entry is durable on a quorum, and every later leader has it.
  // Why:     each voter, including the leader, is counted only up to its durable index. The entry at the new commit
  //          index is of the current term, so that quorum rejects any candidate that lacks it (Raft paper, §5.4.1).
  // Assumes: followers acknowledge only durable, matching entries (safety rule 2), and `RaftLog.markDurable` ignores
  //          stale notifications for the leader's own log.
  // Tested:  transcripts/leader-disk-slow.txt, figure-8.txt; random.test.ts, which checks CommittedOnQuorum after every
  //          step.
  #advance(): void {
    const log = this.#log;
    const index = this.#log.confs.current.reached(this.#matchOf);
    if (index > log.commit && log.termAt(index) === this.term && log.commitTo(index)) {
      this.#news = true;
      this.#thrift.onCommitted(index);
      if (this.#confsPending && log.confs.index <= index) this.#confCommitted();
    }
    this.#advanceTruncatable();
  }

  #confCommitted(): void {
    this.#confsPending = false;
    this.#followers.adjust();
  }

  #advanceTruncatable(): void {
    this.#truncatable = Math.max(this.#truncatable, this.#followers.leastMatch());
  }

  readonly #matchOf = (id: ReplicaId): number =>
    id === this.#config.id ? this.#log.durable : (this.#followers.get(id)?.match ?? 0);

  readonly #ackedRoundOf = (id: ReplicaId): number =>
    id === this.#config.id ? this.#reads.round : (this.#followers.get(id)?.ackedRound ?? 0);
}
