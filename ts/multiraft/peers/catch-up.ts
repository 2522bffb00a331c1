import { nodeOf } from '../../proto/replica-ids.js';
import { catchUpAppendBytes } from '../../raft/catch-up-limiter.js';
import type { ReplicaId } from '../../raft/messages.js';
import type { RaftNode } from '../../raft/raft-node.js';

/**
 * Counts, for each peer, the groups that this node leads and in which the peer's replica lags. Those groups share the
 * peer's catch-up rate limit.
 */
export class LaggingFollowers {
  readonly #groupCountByNode = new Map<number, number>();
  readonly #lagBytesMin: number;

  constructor(appendBytesMax: number) {
    this.#lagBytesMin = catchUpAppendBytes(appendBytesMax);
  }

  /** Returns the count for the node that hosts the replica, and at least 1. */
  readonly laggingGroupCount = (replicaId: ReplicaId): number => this.#groupCountByNode.get(nodeOf(replicaId)) ?? 1;

  /** Called on each tick, and when a peer reconnects. */
  recount(activeReplicas: Iterable<{ readonly raft: RaftNode }>): void {
    this.#groupCountByNode.clear();
    for (const { raft } of activeReplicas) if (raft.role === 'leader') this.#add(raft);
  }

  #add(leader: RaftNode): void {
    const recentIndex = Math.min(leader.commit, leader.suffixStart(this.#lagBytesMin));
    for (const member of [...leader.conf.allVoters, ...leader.conf.learners]) {
      if (member === leader.id || leader.hasAcknowledged(member, recentIndex) || leader.needsSnapshot(member)) continue;
      this.#groupCountByNode.set(nodeOf(member), (this.#groupCountByNode.get(nodeOf(member)) ?? 0) + 1);
    }
  }
}
