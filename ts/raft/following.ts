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
 * Replies are built together with the Ready, so all appends of a turn share one acknowledgement. Entries that are still
 * being written are acknowledged after their durability notification arrives.
 */
export class Following {
  readonly #log: RaftLog;
  readonly #id: ReplicaId;
  readonly #term: number;
  #leader: ReplicaId = 0;
  #session = 0;
  #proven: number;
  #acked = -1; // The last index acknowledged in this session, or -1 if none.
  #ackOwed = false;
  #echoOwed = false;
  #round = 0;

  constructor(log: RaftLog, id: ReplicaId, term: number) {
    this.#log = log;
    this.#id = id;
    this.#term = term;
    this.#proven = log.commit;
  }

  // SAFETY: an acknowledgement covers only entries that are durable and match the leader's log (safety rule 2).
  // Claim:   every entry that the leader counts for this replica is on this replica's disk and equals the leader's
  //          entry.
  // Why:     both conditions are needed. A suffix from an old term can be durable but wrong, and a matching entry may
  //          not be written yet. `#matchIndex` starts at the commit index, which every later leader has by Leader
  //          Completeness (Raft paper, §5.4.3). It advances only through committed snapshots, and through appends of
  //          this term whose preceding entry matched (Log Matching).
  // Assumes: each term gets a new `FollowerTermState`, and truncating the log lowers its durable index.
  // Tested:  transcripts/follower-disk-slow.txt; rules.test.ts (rule 2); random.test.ts, on every successful append
  //          reply.
  #promised(): number {
    return Math.min(this.#log.durable, this.#proven);
  }

  /** The highest index up to which the log is known to match the leader of this term. */
  get proven(): number {
    return this.#proven;
  }

  get leader(): ReplicaId {
    return this.#leader;
  }

  /**
   * Resets the session and read round that replies echo, after the connection to the leader broke. If an impostor had
   * sent numbers that the leader never issued, the leader would otherwise discard every reply until the next term.
   */
  forgetSession(): void {
    this.#session = 0;
    this.#round = 0;
    this.#acked = -1;
  }

  /**
   * Appends the entries of `m`. Returns a rejection if the log lacks the entry that precedes them, and null otherwise.
   */
  onAppend(m: Append, health: Health): AppendReply | null {
    this.#listen(m);
    const log = this.#log;
    // Committed entries match every leader's log, so they need no comparison, even if they are compacted locally.
    const matches = m.index <= log.commit || log.holds(m.index, m.logTerm);
    if (!matches) return this.#refusal(m, health);
    invariant(
      m.last === m.index + m.entries.length,
      'an append must contain the entries in its index range: index, last, count',
      m.index,
      m.last,
      m.entries.length,
    );
    log.merge(m.entries, this.#proven);
    this.#proven = Math.max(this.#proven, m.last);
    log.commitTo(Math.min(m.commit, this.#proven));
    this.#ackOwed = true;
    this.#echo(m);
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
    this.#listen(m);
    this.#echo(m);
    const log = this.#log;
    if (m.index > log.commit && !log.holds(m.index, m.logTerm)) {
      invariant(
        this.#proven < m.index,
        'a snapshot must not conflict with matched entries: match index, snapshot index',
        this.#proven,
        m.index,
      );
      return true;
    }
    this.#proven = Math.max(this.#proven, m.index);
    log.commitTo(m.index);
    this.#ackOwed = true;
    return false;
  }

  /**
   * Called after a snapshot that ends at `index` was installed. That entry is committed, so it matches every later
   * leader's log.
   */
  onRestored(index: number): void {
    this.#proven = Math.max(this.#proven, index);
    this.#ackOwed = this.#leader !== 0;
  }

  /** Handles a heartbeat, which always gets a reply and is never rejected. */
  onHeartbeat(m: LeaderMessage): void {
    this.#listen(m);
    this.#log.commitTo(Math.min(m.commit, this.#proven));
    this.#echoOwed = true;
    this.#round = Math.max(this.#round, m.round);
  }

  /** Whether `takeReply` would return a reply. */
  get owes(): boolean {
    return this.#echoOwed || this.#canAcknowledge();
  }

  /**
   * Returns the pending reply to the leader, or null. A read round is echoed without waiting for entries to be durable.
   */
  takeReply(health: Health): AppendReply | HeartbeatReply | null {
    if (!this.owes) return null;
    const acknowledges = this.#canAcknowledge();
    const [from, to, term, session, round] = [this.#id, this.#leader, this.#term, this.#session, this.#round];
    const index = this.#promised();
    this.#echoOwed = false;
    if (!acknowledges) return { type: 'heartbeatReply', from, to, term, session, index, round, health };
    this.#ackOwed = this.#log.durable < this.#proven;
    this.#acked = index;
    const granted = true; // A successful reply has no conflict hint.
    return { type: 'appendReply', from, to, term, session, granted, index, hintIndex: 0, hintTerm: 0, round, health };
  }

  #canAcknowledge(): boolean {
    return this.#ackOwed && (this.#log.durable >= this.#proven || this.#promised() > this.#acked);
  }

  /** Schedules an immediate reply if `m` carries a new read round. */
  #echo(m: LeaderMessage): void {
    this.#echoOwed ||= m.round > this.#round;
    this.#round = Math.max(this.#round, m.round);
  }

  #listen(m: LeaderMessage): void {
    invariant(this.#leader === 0 || this.#leader === m.from, 'at most one leader per term: known leader, sender, term', this.#leader, m.from, m.term);
    this.#leader = m.from;
    if (m.session <= this.#session) return;
    this.#session = m.session;
    this.#acked = -1;
  }

  /**
   * Builds a rejection with a hint of where the logs may match, so that the leader need not back up one entry at a time
   * (Raft paper, end of §5.3).
   */
  #refusal(m: Append, health: Health): AppendReply {
    const hintIndex = this.#log.lastAtMost(m.index, m.logTerm);
    invariant(hintIndex >= this.#log.commit, 'committed entries must match the leader: hint index, commit', hintIndex, this.#log.commit);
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
      round: Math.max(this.#round, m.round),
      health,
    };
  }
}
