import { invariant } from './invariant.js';
import type {
  Append,
  AppendReply,
  Health,
  HeartbeatReply,
  LeaderMessage,
  ReplicaId,
  SnapshotMessage,
} from './messages.js';
import type { RaftLog } from './raft-log.js';

/**
 * A follower's state for one term: how far its log is known to match the leader's, and which replies are pending.
 *
 * Replies are built together with the Ready, so all appends of one event-loop turn share one acknowledgement. Entries
 * that are still being written are acknowledged once they are durable.
 *
 * Every reply echoes two numbers from the leader's messages. The session lets the leader discard replies from before it
 * reset this follower's progress. The read round confirms the leader for a batch of ReadIndex reads.
 */
export class FollowerTermState {
  readonly #log: RaftLog;
  readonly #id: ReplicaId;
  readonly #term: number;
  #leader: ReplicaId = 0;
  #session = 0;
  #matchIndex: number;
  #lastAcked = -1; // The last index acknowledged in this session, or -1 if none.
  #ackPending = false;
  #heartbeatReplyPending = false;
  #readRound = 0;

  constructor(log: RaftLog, id: ReplicaId, term: number) {
    this.#log = log;
    this.#id = id;
    this.#term = term;
    this.#matchIndex = log.commit;
  }

  // SAFETY: an acknowledgement covers only entries that are durable and match the leader's log
  // (safety rule 2 in docs/design-safety.md).
  // Claim:   every entry that the leader counts for this replica is on this replica's disk and equals the leader's
  //          entry.
  // Why:     both conditions are needed. A suffix from an old term can be durable but wrong, and a matching entry may
  //          not be written yet. `#matchIndex` starts at the commit index, which every later leader has by Leader
  //          Completeness (Raft paper, §5.4.3). It advances only through committed snapshots, and through appends of
  //          this term whose preceding entry matched (Log Matching).
  // Assumes: each term gets a new `FollowerTermState`, and truncating the log lowers its durable index.
  // Tested:  transcripts/follower-disk-slow.txt; safety-rules.test.ts (rule 2); random.test.ts, on every successful
  //          append reply.
  #ackIndex(): number {
    return Math.min(this.#log.durable, this.#matchIndex);
  }

  /** The highest index up to which the log is known to match the leader of this term. */
  get matchIndex(): number {
    return this.#matchIndex;
  }

  get leader(): ReplicaId {
    return this.#leader;
  }

  /**
   * Resets the session and read round that replies echo, after the connection to the leader broke. Both numbers
   * otherwise only grow, so without a reset, one forged message with too high a number would make the leader discard
   * every reply until the next term.
   */
  resetSession(): void {
    this.#session = 0;
    this.#readRound = 0;
    this.#lastAcked = -1;
  }

  /**
   * Appends the entries of `m`. Returns a rejection if the log lacks the entry that precedes them, and null otherwise.
   */
  onAppend(m: Append, health: Health): AppendReply | null {
    this.#recordLeader(m);
    const log = this.#log;
    // Committed entries match every leader's log, so they need no comparison, even if they are compacted locally.
    const matches = m.index <= log.commit || log.matchesTerm(m.index, m.logTerm);
    if (!matches) return this.#reject(m, health);
    invariant(
      m.last === m.index + m.entries.length,
      'an append must contain the entries in its index range: index, last, count',
      m.index,
      m.last,
      m.entries.length,
    );
    log.appendFromLeader(m.entries, this.#matchIndex);
    this.#matchIndex = Math.max(this.#matchIndex, m.last);
    log.commitTo(Math.min(m.commit, this.#matchIndex));
    this.#ackPending = true;
    this.#recordReadRound(m);
    return null;
  }

  // SAFETY: a snapshot replaces the log only if the log lacks the snapshot's last entry (Raft paper, §7; `raft.restore`
  // in etcd-io/raft).
  // Claim:   no committed entry is lost, and no entry is dropped that could still be committed after the snapshot.
  // Why:     a snapshot at or below the commit index adds nothing. If the log contains the snapshot's last entry, it
  //          also matches all earlier ones (Log Matching), so the log is kept and only the commit index advances.
  //          Otherwise the log is shorter or has a conflicting entry at that index, and entries that follow a conflict
  //          with a committed entry can never be committed. In that case every index acknowledged in this term is below
  //          the snapshot's, because a matching log that reached that index would contain the snapshot's last entry.
  // Tested:  transcripts/snapshot-old.txt, snapshot-matching-log.txt, snapshot-conflict.txt; snapshots.test.ts.
  /** Returns true if the snapshot must be installed. Otherwise the log already covers it, and it is acknowledged. */
  onSnapshot(m: SnapshotMessage): boolean {
    this.#recordLeader(m);
    this.#recordReadRound(m);
    const log = this.#log;
    if (m.index > log.commit && !log.matchesTerm(m.index, m.logTerm)) {
      invariant(
        this.#matchIndex < m.index,
        'a snapshot must not conflict with matched entries: match index, snapshot index',
        this.#matchIndex,
        m.index,
      );
      return true;
    }
    this.#matchIndex = Math.max(this.#matchIndex, m.index);
    log.commitTo(m.index);
    this.#ackPending = true;
    return false;
  }

  /**
   * Called after a snapshot that ends at `index` was installed. That entry is committed, so it matches every later
   * leader's log.
   */
  onRestored(index: number): void {
    this.#matchIndex = Math.max(this.#matchIndex, index);
    this.#ackPending = this.#leader !== 0;
  }

  /** Handles a heartbeat, which always gets a reply and is never rejected. */
  onHeartbeat(m: LeaderMessage): void {
    this.#recordLeader(m);
    this.#log.commitTo(Math.min(m.commit, this.#matchIndex));
    this.#heartbeatReplyPending = true;
    this.#readRound = Math.max(this.#readRound, m.round);
  }

  /** Whether `takeReply` would return a reply. */
  get hasPendingReply(): boolean {
    return this.#heartbeatReplyPending || this.#canAcknowledge();
  }

  /**
   * Returns the pending reply to the leader, or null. A read round is echoed without waiting for entries to be durable.
   */
  takeReply(health: Health): AppendReply | HeartbeatReply | null {
    if (!this.hasPendingReply) return null;
    const isAck = this.#canAcknowledge();
    const [from, to, term, session, round] = [this.#id, this.#leader, this.#term, this.#session, this.#readRound];
    const index = this.#ackIndex();
    this.#heartbeatReplyPending = false;
    if (!isAck) return { type: 'heartbeatReply', from, to, term, session, index, round, health };
    this.#ackPending = this.#log.durable < this.#matchIndex;
    this.#lastAcked = index;
    const granted = true; // A successful reply has no conflict hint.
    return { type: 'appendReply', from, to, term, session, granted, index, hintIndex: 0, hintTerm: 0, round, health };
  }

  /**
   * Returns whether an acknowledgement is owed and worth sending: all matched entries are durable, or more of them are
   * than at the last acknowledgement.
   */
  #canAcknowledge(): boolean {
    return this.#ackPending && (this.#log.durable >= this.#matchIndex || this.#ackIndex() > this.#lastAcked);
  }

  /** Schedules an immediate reply if `m` carries a new read round. */
  #recordReadRound(m: LeaderMessage): void {
    this.#heartbeatReplyPending ||= m.round > this.#readRound;
    this.#readRound = Math.max(this.#readRound, m.round);
  }

  #recordLeader(m: LeaderMessage): void {
    invariant(
      this.#leader === 0 || this.#leader === m.from,
      'at most one leader per term: known leader, sender, term',
      this.#leader,
      m.from,
      m.term,
    );
    this.#leader = m.from;
    if (m.session <= this.#session) return;
    this.#session = m.session;
    this.#lastAcked = -1;
  }

  /**
   * Builds a rejection with a hint of where the logs may match, so that the leader need not back up one entry at a time
   * (Raft paper, end of §5.3).
   */
  #reject(m: Append, health: Health): AppendReply {
    const hintIndex = this.#log.findConflictByTerm(m.index, m.logTerm);
    invariant(
      hintIndex >= this.#log.commit,
      'committed entries must match the leader: hint index, commit',
      hintIndex,
      this.#log.commit,
    );
    return {
      type: 'appendReply',
      from: this.#id,
      to: m.from,
      term: this.#term,
      session: m.session,
      granted: false,
      index: m.index,
      hintIndex,
      hintTerm: this.#log.termAt(hintIndex),
      round: Math.max(this.#readRound, m.round),
      health,
    };
  }
}
