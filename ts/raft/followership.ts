import { Following } from './following.js';
import { Installation } from './installation.js';
import type {
  AppendReply,
  ConfState,
  Health,
  HeartbeatReply,
  LeaderMessage,
  ReplicaId,
  TimeoutNow,
} from './messages.js';
import { objectionToLeader } from './objections.js';
import type { RaftLog } from './raft-log.js';
import type { SnapshotPoint } from './ready.js';

/**
 * The follower side of a replica, across terms. Handles appends, heartbeats and snapshots, and produces the replies.
 * The state that is reset in each term is in `FollowerTermState`.
 */
export class Followership {
  readonly #log: RaftLog;
  readonly #id: ReplicaId;
  readonly #installation = new Installation();
  #following: Following;
  #truncatable: number;

  constructor(log: RaftLog, id: ReplicaId, term: number, truncatable: number) {
    this.#log = log;
    this.#id = id;
    this.#following = new Following(log, id, term);
    this.#truncatable = truncatable;
  }

  /**
   * The highest compaction limit received from a leader, or computed while this replica was leader. Never decreases.
   */
  get truncatable(): number {
    return this.#truncatable;
  }

  raiseTruncatable(index: number): void {
    this.#truncatable = Math.max(this.#truncatable, index);
  }

  enterTerm(term: number): void {
    this.#following = new Following(this.#log, this.#id, term);
  }

  /**
   * Checks a leader's message of `currentTerm` or later against the local state. Returns a description of the protocol
   * violation, or '' if there is none.
   */
  objection(m: LeaderMessage | TimeoutNow, current: number): string {
    const { leader, proven } = this.#following;
    const inThisTerm = m.term === current;
    if (inThisTerm && leader !== 0 && leader !== m.from) return `the sender claims to lead term ${m.term}, but the leader of that term is ${leader}`;
    return m.type === 'timeoutNow' ? '' : objectionToLeader(m, this.#log, inThisTerm ? proven : this.#log.commit);
  }

  /** Called when the connection to `id` breaks. */
  onUnreachable(id: ReplicaId): void {
    if (id === this.#following.leader) this.#following.forgetSession();
  }

  /**
   * Handles a message from the leader, and returns the rejection to send, if any. While a snapshot is being installed,
   * every message is treated as a heartbeat.
   */
  onLeaderMessage(m: LeaderMessage, health: Health): AppendReply | null {
    const refusal = this.#take(m, health);
    this.raiseTruncatable(Math.min(m.truncatable, this.#log.commit));
    return refusal;
  }

  /** Whether a snapshot is currently replacing the state machine and the log. */
  get installing(): boolean {
    return this.#installation.underWay;
  }

  /** Returns whether the next Ready should request a snapshot installation. */
  installIsDue(termDurable: boolean): boolean {
    return this.#installation.isDue(termDurable);
  }

  takeInstall(termDurable: boolean): SnapshotPoint | null {
    return this.#installation.take(termDurable);
  }

  onInstalled(index: number, conf: ConfState): void {
    const { term } = this.#installation.end(index);
    this.#log.restore(index, term, conf);
    this.#following.onRestored(index);
  }

  onInstallFailed(index: number): void {
    this.#installation.end(index);
  }

  /** Whether `takeReply` would return a reply. */
  get owes(): boolean {
    return this.#following.owes;
  }

  takeReply(health: Health): AppendReply | HeartbeatReply | null {
    return this.#following.takeReply(health);
  }

  #take(m: LeaderMessage, health: Health): AppendReply | null {
    if (m.type === 'append' && !this.installing) return this.#following.onAppend(m, health);
    if (m.type !== 'snapshot' || this.installing) this.#following.onHeartbeat(m);
    else if (this.#following.onSnapshot(m)) this.#installation.begin(m.index, m.logTerm);
    return null;
  }
}
