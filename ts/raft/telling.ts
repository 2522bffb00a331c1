import type { Append, Heartbeat, Message, ReplicaId, SnapshotMessage } from './messages.js';
import type { Pace } from './pacing.js';
import type { Progress } from './progress.js';
import type { RaftLog } from './raft-log.js';
import type { ReadOnly } from './read-only.js';
import type { SnapshotPoint } from './ready.js';

/** Builds a leader's append, snapshot and heartbeat messages from each follower's progress. */
export class Telling {
  readonly #id: ReplicaId;
  readonly #term: number;
  readonly #log: RaftLog;
  readonly #reads: ReadOnly;
  readonly #pace: Pace;

  constructor(id: ReplicaId, term: number, log: RaftLog, reads: ReadOnly, pace: Pace) {
    this.#id = id;
    this.#term = term;
    this.#log = log;
    this.#reads = reads;
    this.#pace = pace;
  }

  /**
   * Sends all messages that are due for the follower. Returns true if a snapshot should now be requested for it.
   *
   * @param compactionLimit - See `LeaderState.compactionLimit`.
   */
  tell(follower: Progress, truncatable: number, send: (m: Message) => void): boolean {
    const log = this.#log;
    if (follower.state !== 'snapshot' && follower.next - 1 < log.compacted) follower.lack();
    const needsSnapshot = follower.takeNeed();
    const offered = follower.takeOffer();
    if (offered !== null) send(this.#snapshot(follower, truncatable, offered));
    while (follower.wants(log.last)) {
      const bytesMax = this.#pace.admits(follower);
      if (bytesMax === 0) break;
      send(this.#append(follower, truncatable, bytesMax));
    }
    const missesRound = this.#reads.round > follower.toldRound;
    if (follower.heartbeatDue || missesRound || follower.missesCommit(log.commit)) {
      if (follower.heartbeatDue) follower.heartbeatLeft();
      send(this.#heartbeat(follower, truncatable));
    }
    return needsSnapshot;
  }

  #append(follower: Progress, truncatable: number, bytesMax: number): Append {
    const index = follower.next - 1;
    const last = follower.asksOnly ? index : this.#log.fit(index, bytesMax);
    const logTerm = this.#log.termAt(index);
    const bytes = this.#log.bytesBetween(index, last);
    this.#pace.sent(follower, index, bytes);
    follower.sent(last, bytes);
    const { from, to, term, session, commit, round } = this.#heartbeat(follower, truncatable);
    return { type: 'append', from, to, term, session, commit, truncatable, round, index, logTerm, entries: [], last };
  }

  #snapshot(follower: Progress, truncatable: number, point: SnapshotPoint): SnapshotMessage {
    const { from, to, term, session, commit, round } = this.#heartbeat(follower, truncatable);
    const { index, term: logTerm } = point;
    return { type: 'snapshot', from, to, term, session, commit, truncatable, round, index, logTerm };
  }

  /** Builds a heartbeat, whose fields the other messages reuse, and records its commit index and round as sent. */
  #heartbeat(follower: Progress, truncatable: number): Heartbeat {
    const { commit } = this.#log;
    const { round } = this.#reads;
    const { id: to, session } = follower;
    follower.toldCommit(commit);
    follower.toldRound = round;
    return { type: 'heartbeat', from: this.#id, to, term: this.#term, session, commit, truncatable, round };
  }
}
