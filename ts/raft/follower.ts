import { FollowerTermState } from './follower-term.js';
import type {
  Append,
  AppendReply,
  ConfState,
  Health,
  HeartbeatReply,
  LeaderMessage,
  ReplicaId,
  TimeoutNow,
} from './messages.js';
import type { RaftLog } from './raft-log.js';
import type { SnapshotPosition } from './ready.js';
import { SnapshotInstall } from './snapshot-install.js';

/**
 * The follower side of a replica, across terms. Handles appends, heartbeats and snapshots, and produces the replies.
 * The state that is reset in each term is in `FollowerTermState`.
 */
export class FollowerState {
  readonly #log: RaftLog;
  readonly #id: ReplicaId;
  readonly #snapshotInstall = new SnapshotInstall();
  #termState: FollowerTermState;
  #compactionLimit: number;
  /** The commit index in the last message from a leader. It exceeds the local one while this replica lags. */
  leaderCommit = 0;

  constructor(log: RaftLog, id: ReplicaId, term: number, compactionLimit: number) {
    this.#log = log;
    this.#id = id;
    this.#termState = new FollowerTermState(log, id, term);
    this.#compactionLimit = compactionLimit;
  }

  /**
   * The index up to which the log may be compacted, because no member needs those entries. It is the highest such limit
   * that a leader has sent, or that this replica computed as leader.
   */
  get compactionLimit(): number {
    return this.#compactionLimit;
  }

  raiseCompactionLimit(index: number): void {
    this.#compactionLimit = Math.max(this.#compactionLimit, index);
  }

  enterTerm(term: number): void {
    this.#termState = new FollowerTermState(this.#log, this.#id, term);
  }

  /**
   * Checks a leader's message of `currentTerm` or later against the local state. Returns a description of the protocol
   * violation, or '' if there is none.
   */
  validateMessage(m: LeaderMessage | TimeoutNow, currentTerm: number): string {
    const { leader, matchIndex } = this.#termState;
    const inThisTerm = m.term === currentTerm;
    if (inThisTerm && leader !== 0 && leader !== m.from)
      return `the sender claims to lead term ${m.term}, but the leader of that term is ${leader}`;
    return m.type === 'timeoutNow'
      ? ''
      : validateLeaderMessage(m, this.#log, inThisTerm ? matchIndex : this.#log.commit);
  }

  /** Called when the connection to `id` breaks. */
  onUnreachable(id: ReplicaId): void {
    if (id === this.#termState.leader) this.#termState.resetSession();
  }

  /**
   * Handles a message from the leader, and returns the rejection to send, if any. While a snapshot is being installed,
   * every message is treated as a heartbeat.
   */
  onLeaderMessage(m: LeaderMessage, health: Health): AppendReply | null {
    const rejection = this.#dispatch(m, health);
    this.leaderCommit = m.commit;
    this.raiseCompactionLimit(Math.min(m.compactionLimit, this.#log.commit));
    return rejection;
  }

  /** Whether a snapshot is currently replacing the state machine and the log. */
  get installing(): boolean {
    return this.#snapshotInstall.inProgress;
  }

  /** Returns whether the next Ready should request a snapshot installation. */
  hasPendingInstall(termDurable: boolean): boolean {
    return this.#snapshotInstall.isPending(termDurable);
  }

  takeInstall(termDurable: boolean): SnapshotPosition | null {
    return this.#snapshotInstall.take(termDurable);
  }

  onInstalled(index: number, conf: ConfState): void {
    const { term } = this.#snapshotInstall.finish(index);
    this.#log.restore(index, term, conf);
    this.#termState.onRestored(index);
  }

  onInstallFailed(index: number): void {
    this.#snapshotInstall.finish(index);
  }

  /** Whether `takeReply` would return a reply. */
  get hasPendingReply(): boolean {
    return this.#termState.hasPendingReply;
  }

  takeReply(health: Health): AppendReply | HeartbeatReply | null {
    return this.#termState.takeReply(health);
  }

  #dispatch(m: LeaderMessage, health: Health): AppendReply | null {
    if (m.type === 'append' && !this.installing) return this.#termState.onAppend(m, health);
    if (m.type !== 'snapshot' || this.installing) this.#termState.onHeartbeat(m);
    else if (this.#termState.onSnapshot(m)) this.#snapshotInstall.begin(m.index, m.logTerm);
    return null;
  }
}

/** The highest plausible log index. Reaching it would take 35 years at a million entries per second. */
const INDEX_MAX = 2 ** 50;

// SAFETY: an impostor or a defective peer can send messages that no correct Raft replica would send.
// Claim:   such a message never triggers an assertion, so it cannot stop this replica.
// Why:     every condition that the handlers assert about a message is checked first, against the same log, and the
//          multi-Raft layer steps only messages that pass. The assertions then catch only local bugs.
// Assumes: the entries of an append are consecutive, and their terms neither decrease nor exceed the sender's term
//          (ts/multiraft/log/inbound.ts).
// Tested:  test/raft/validate.test.ts, with arbitrary messages in arbitrary states; random.test.ts, where no valid
//          message may be rejected.
//
// This is not Byzantine fault tolerance. A false message that is consistent with the local state is accepted, so an
// attacker who can authenticate as a member can still break Raft's guarantees.

/**
 * Returns a description of how a leader's message contradicts the local log, or '' if it does not.
 *
 * @param matchIndex - The index up to which the log is known to match this leader's.
 */
function validateLeaderMessage(m: LeaderMessage, log: RaftLog, matchIndex: number): string {
  if (m.type === 'heartbeat') return '';
  if (m.index > INDEX_MAX) return `entry index ${m.index} exceeds the limit of 2^50`;
  if (m.logTerm > m.term)
    return `entry ${m.index} has term ${m.logTerm}, which is higher than the message's term ${m.term}`;
  // Up to `matchIndex`, both logs must be identical. After the commit index, no entry may have a lower term than the
  // last committed entry.
  // If there is nothing to compare with, the message's own term is used, which passes the check.
  const localTerm = m.index <= matchIndex && log.hasTermAt(m.index) ? log.termAt(m.index) : m.logTerm;
  if (localTerm !== m.logTerm) return describeConflict(m.index, m.logTerm, localTerm);
  const committedTerm = log.termAt(log.commit);
  if (m.index > log.commit && m.logTerm < committedTerm) return describeConflict(m.index, m.logTerm, committedTerm);
  return m.type === 'append' ? validateEntries(m, log, matchIndex) : '';
}

function validateEntries({ index, entries }: Append, log: RaftLog, matchIndex: number): string {
  if (index >= matchIndex) return ''; // The usual case: only resent entries overlap the matched prefix.
  for (const entry of entries) {
    if (entry.index > matchIndex) break;
    if (!log.hasTermAt(entry.index)) continue;
    const term = log.termAt(entry.index);
    if (term !== entry.term) return describeConflict(entry.index, entry.term, term);
  }
  return '';
}

function describeConflict(index: number, messageTerm: number, localTerm: number): string {
  return `entry ${index} has term ${messageTerm}, which conflicts with term ${localTerm} in the local log`;
}
