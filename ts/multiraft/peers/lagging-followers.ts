import { nodeOf } from '../../proto/replica-ids.js';
import { catchUpAppendBytes } from '../../raft/catch-up-limiter.js';
import type { ReplicaId } from '../../raft/messages.js';
import type { RaftNode } from '../../raft/raft-node.js';

/**
 * Counts, for each peer, the groups that this node leads and in which the peer's replica lags. The rate at which old
 * entries are sent to a peer is limited, and that limit is divided among these groups.
 */
export class LaggingFollowers {
  readonly #groupCountByNode = new Map<number, number>();
  /** A follower lags if it is behind by more than this many bytes, the size of one rate-limited append. */
  readonly #lagBytesMin: number;

  constructor(appendBytesMax: number) {
    this.#lagBytesMin = catchUpAppendBytes(appendBytesMax);
  }

  /** Returns the number of lagging groups on the replica's node. The result is at least 1, because it is a divisor. */
  readonly laggingGroupCount = (replicaId: ReplicaId): number => this.#groupCountByNode.get(nodeOf(replicaId)) ?? 1;

  /** Called on each tick, and when a peer reconnects. */
  recount(activeReplicas: Iterable<{ countLaggingFollowers(): void }>): void {
    this.#groupCountByNode.clear();
    for (const replica of activeReplicas) replica.countLaggingFollowers();
  }

  /** Called by each leader during `recount`. */
  add(leader: RaftNode): void {
    // A follower that has this index has either all committed entries, or all but the last `#lagBytesMin` of the log.
    const recentIndex = Math.min(leader.commit, leader.suffixStart(this.#lagBytesMin));
    for (const member of new Set([...leader.conf.allVoters, ...leader.conf.learners])) {
      if (member === leader.id || leader.hasAcknowledged(member, recentIndex) || leader.needsSnapshot(member)) continue;
      this.#groupCountByNode.set(nodeOf(member), (this.#groupCountByNode.get(nodeOf(member)) ?? 0) + 1);
    }
  }
}
