import { nodeOf } from '../../proto/replica-ids.js';
import type { ReplicaId } from '../../raft/messages.js';
import { pacedBytesOf } from '../../raft/pacing.js';
import type { RaftNode } from '../../raft/raft-node.js';

/**
 * Counts, for each peer, the locally led groups in which it lags. Those groups share the peer's catch-up rate limit.
 */
export class Laggards {
  readonly #groups = new Map<number, number>();
  readonly #bytesMin: number;

  constructor(appendBytesMax: number) {
    this.#bytesMin = pacedBytesOf(appendBytesMax);
  }

  /** Returns the count for the node that hosts `replica`, and at least 1. */
  readonly groupsOf = (replica: ReplicaId): number => this.#groups.get(nodeOf(replica)) ?? 1;

  /** Called on each tick, and when a peer reconnects. */
  count(awake: Iterable<{ readonly group: { readonly node: RaftNode } }>): void {
    this.#groups.clear();
    for (const { group } of awake) if (group.node.role === 'leader') this.#add(group.node);
  }

  #add(leader: RaftNode): void {
    const recent = Math.min(leader.commit, leader.startOfLast(this.#bytesMin));
    for (const member of [...leader.conf.electors, ...leader.conf.learners]) {
      if (member === leader.id || leader.isHeldBy(member, recent) || leader.wantsSnapshot(member)) continue;
      this.#groups.set(nodeOf(member), (this.#groups.get(nodeOf(member)) ?? 0) + 1);
    }
  }
}
