import type { CatchUpLimiter } from './catch-up-limiter.js';
import type { Append, Heartbeat, Message, ReplicaId, SnapshotMessage } from './messages.js';
import type { Progress } from './progress.js';
import type { RaftLog } from './raft-log.js';
import type { ReadIndexQueue } from './read-only.js';
import type { SnapshotPosition } from './ready.js';

/** Builds a leader's append, snapshot and heartbeat messages from each follower's progress. */
export class ReplicationSender {
  readonly #id: ReplicaId;
  readonly #term: number;
  readonly #log: RaftLog;
  readonly #reads: ReadIndexQueue;
  readonly #catchUpLimiter: CatchUpLimiter;

  constructor(id: ReplicaId, term: number, log: RaftLog, reads: ReadIndexQueue, catchUpLimiter: CatchUpLimiter) {
    this.#id = id;
    this.#term = term;
    this.#log = log;
    this.#reads = reads;
    this.#catchUpLimiter = catchUpLimiter;
  }

  /**
   * Sends all messages that are due for the follower. Returns true if a snapshot should now be requested for it.
   *
   * @param compactionLimit - The index up to which the follower may compact its log.
   */
  sendTo(follower: Progress, compactionLimit: number, send: (m: Message) => void): boolean {
    const log = this.#log;
    if (follower.state !== 'snapshot' && follower.next - 1 < log.compacted) follower.becomeSnapshot();
    const needsSnapshot = log.applied >= follower.forcedSnapshotIndex && follower.takeSnapshotRequest();
    const snapshot = follower.takeSnapshotToSend();
    if (snapshot !== null) send(this.#buildSnapshot(follower, compactionLimit, snapshot));
    while (follower.shouldSendAppend(log.last)) {
      const bytesMax = this.#catchUpLimiter.allowedBytes(follower);
      if (bytesMax === 0) break;
      send(this.#buildAppend(follower, compactionLimit, bytesMax));
    }
    const needsRound = this.#reads.round > follower.sentRound;
    if (follower.heartbeatDue || needsRound || follower.needsCommitUpdate(log.commit)) {
      if (follower.heartbeatDue) follower.onHeartbeatSent();
      send(this.#buildHeartbeat(follower, compactionLimit));
    }
    return needsSnapshot;
  }

  #buildAppend(follower: Progress, compactionLimit: number, bytesMax: number): Append {
    const index = follower.next - 1;
    const last = follower.sendsEmptyAppend ? index : this.#log.lastIndexWithin(index, bytesMax);
    const logTerm = this.#log.termAt(index);
    const bytes = this.#log.bytesBetween(index, last);
    this.#catchUpLimiter.onSent(follower, index, bytes);
    follower.onAppendSent(last, bytes);
    const { from, to, term, session, commit, round } = this.#buildHeartbeat(follower, compactionLimit);
    return {
      type: 'append',
      from,
      to,
      term,
      session,
      commit,
      compactionLimit,
      round,
      index,
      logTerm,
      entries: [],
      last,
    };
  }

  #buildSnapshot(follower: Progress, compactionLimit: number, snapshot: SnapshotPosition): SnapshotMessage {
    const { from, to, term, session, commit, round } = this.#buildHeartbeat(follower, compactionLimit);
    const { index, term: logTerm } = snapshot;
    return { type: 'snapshot', from, to, term, session, commit, compactionLimit, round, index, logTerm };
  }

  /**
   * Builds a heartbeat, whose fields the other messages reuse, and records its commit index and ReadIndex round as
   * sent.
   */
  #buildHeartbeat(follower: Progress, compactionLimit: number): Heartbeat {
    const { commit } = this.#log;
    const { round } = this.#reads;
    const { id: to, session } = follower;
    follower.onCommitSent(commit);
    follower.sentRound = round;
    return { type: 'heartbeat', from: this.#id, to, term: this.#term, session, commit, compactionLimit, round };
  }
}
