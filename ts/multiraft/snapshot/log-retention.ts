import type { ReplicaId } from '../../raft/messages.js';
import type { RaftNode } from '../../raft/raft-node.js';

/** The log kept for a recovering follower is at most this many times `maxLogBytes`. */
const LOG_LIMIT_FACTOR_MAX = 8;

interface RecoveringFollower {
  /** The number of snapshots tried for this follower, including one that is still being created. */
  readonly attempts: number;
  /** True while the latest of them is being created. */
  readonly awaitsCreation: boolean;
  /** The index of the latest snapshot, and later the follower's match index. */
  index: number;
}

/**
 * Retains the log for followers that recover from a snapshot, until they have caught up.
 *
 * SAFETY: the store is large, and the log grows quickly during the transfer.
 * Claim:   a follower that can receive faster than clients write eventually catches up, whatever the configured limits.
 * Why:     the entries after its snapshot are kept, up to a limit. If they are compacted anyway, the next snapshot is
 *          sent twice as fast, and the limit doubles, up to `LOG_LIMIT_FACTOR_MAX`. Eventually a snapshot arrives in
 *          time.
 * Assumes: the disk has space. On a full disk, the log limits are not extended.
 * Tested:  test/multiraft/snapshot-log-retention.test.ts
 */
export class SnapshotLogRetention {
  readonly #followers = new Map<ReplicaId, RecoveringFollower>();

  /**
   * Called when the snapshot at `index` starts being sent to a follower. Resending the same snapshot is not a new
   * attempt, because compaction did not cause the failure.
   */
  onTransferStarted(followerId: ReplicaId, index: number): void {
    const previous = this.#followers.get(followerId);
    if (previous !== undefined && index <= previous.index && !previous.awaitsCreation) return;
    const attempts = previous === undefined ? 1 : previous.attempts + (previous.awaitsCreation ? 0 : 1);
    this.#followers.set(followerId, { attempts, awaitsCreation: false, index });
  }

  /**
   * Called when a new snapshot must be created for a follower. Retains the log after it, and counts a new attempt if
   * the previous snapshot became outdated.
   *
   * @param latestIndex - The index of the latest snapshot, or zero if there is none.
   * @param nextIndexMin - A lower bound for the index of the next snapshot.
   */
  onAwaitingSnapshot(followerId: ReplicaId, latestIndex: number, nextIndexMin: number): void {
    const previous = this.#followers.get(followerId);
    if (previous !== undefined && latestIndex < previous.index) return;
    const index = Math.max(nextIndexMin, latestIndex + 1); // Makes repeated calls return early until the next snapshot exists.
    this.#followers.set(followerId, { attempts: (previous?.attempts ?? 0) + 1, awaitsCreation: true, index });
  }

  /** Stops tracking followers that have left the group, or that are within `trailingLogBytes` of the end of the log. */
  update(raft: Pick<RaftNode, 'role' | 'progress' | 'suffixStart'>, trailingLogBytes: number): void {
    if (this.#followers.size === 0) return;
    if (raft.role !== 'leader') this.#followers.clear();
    const caughtUpIndex = raft.suffixStart(trailingLogBytes);
    const progress = raft.progress();
    for (const id of this.#followers.keys())
      if (!progress.some((member) => member.id === id)) this.#followers.delete(id);
    for (const { id, match } of progress) {
      const follower = this.#followers.get(id);
      if (follower === undefined) continue;
      follower.index = Math.max(follower.index, match);
      if (match >= caughtUpIndex) this.#followers.delete(id);
    }
  }

  /** The entries after this index must be kept. Infinity if no follower is recovering. */
  get retainAfterIndex(): number {
    return Math.min(...[...this.#followers.values()].map(({ index }) => index));
  }

  /** The factor by which the log may exceed its limits for these followers. */
  get logLimitFactor(): number {
    const attempts = Math.max(1, ...[...this.#followers.values()].map((follower) => follower.attempts));
    return Math.min(2 ** attempts, LOG_LIMIT_FACTOR_MAX);
  }

  /** Returns the factor by which the snapshot rate limit is raised for this follower. */
  rateLimitFactor(followerId: ReplicaId): number {
    return 2 ** Math.max(0, (this.#followers.get(followerId)?.attempts ?? 1) - 1);
  }
}
