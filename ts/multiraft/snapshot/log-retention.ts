import type { ReplicaId } from '../../raft/messages.js';
import type { RaftNode } from '../../raft/raft-node.js';

/** The log kept for a recovering follower is at most this many times the configured log size limit, `maxLogBytes`. */
const LOG_LIMIT_FACTOR_MAX = 8;

interface RecoveringFollower {
  /** The number of snapshots tried for this follower, including one that is still being created. */
  readonly attempts: number;
  /** True while the snapshot for the current attempt is being created. */
  readonly awaitsCreation: boolean;
  /**
   * The follower needs the entries after this index. While its snapshot is being created, this is a lower bound for the
   * snapshot's index. During the transfer it is the snapshot's index, and afterwards the follower's match index.
   */
  index: number;
}

/**
 * Retains the log for followers that recover from a snapshot, until they have caught up.
 *
 * SAFETY: the snapshot is large, and the log grows quickly during the transfer.
 * Claim:   a follower that can receive faster than clients write eventually catches up, whatever the configured limits.
 * Why:     the entries after its snapshot are kept, up to a limit. If they are compacted anyway, the next snapshot is
 *          sent twice as fast, and the limit doubles, up to `LOG_LIMIT_FACTOR_MAX`. Eventually a snapshot arrives in
 *          time.
 * Assumes: the disk has space. On a full disk, the log limits are not extended.
 * Tested:  test/unit/multiraft/snapshot-log-retention.test.ts
 */
export class SnapshotLogRetention {
  readonly #followers = new Map<ReplicaId, RecoveringFollower>();

  /**
   * Called when the transfer of the snapshot at `index` to a follower starts. Resending the same snapshot, for example
   * after a network error, is not a new attempt. Only a newer snapshot is, because it shows that the log after the
   * previous one was compacted too early.
   */
  onTransferStarted(followerId: ReplicaId, index: number): void {
    const previous = this.#followers.get(followerId);
    if (previous !== undefined && index <= previous.index && !previous.awaitsCreation) return;
    // If the snapshot was awaited, `onAwaitingSnapshot` has already counted this attempt.
    const attempts = previous === undefined ? 1 : previous.attempts + (previous.awaitsCreation ? 0 : 1);
    this.#followers.set(followerId, { attempts, awaitsCreation: false, index });
  }

  /**
   * Called repeatedly while a follower waits for a new snapshot to be created. Counts one attempt, and retains the log
   * after that snapshot.
   *
   * @param latestIndex - The index of the latest existing snapshot, or zero if there is none.
   * @param newSnapshotIndexMin - A lower bound for the index of the new snapshot.
   */
  onAwaitingSnapshot(followerId: ReplicaId, latestIndex: number, newSnapshotIndexMin: number): void {
    const previous = this.#followers.get(followerId);
    if (previous !== undefined && latestIndex < previous.index) return;
    // Storing an index above `latestIndex` triggers the early return above in later calls, so the attempt is counted
    // only once.
    const index = Math.max(newSnapshotIndexMin, latestIndex + 1);
    this.#followers.set(followerId, { attempts: (previous?.attempts ?? 0) + 1, awaitsCreation: true, index });
  }

  /**
   * Advances each follower's `index` to its match index. Stops tracking followers that have left the group, or that are
   * within `trailingLogBytes` of the end of the log.
   */
  update(raft: Pick<RaftNode, 'role' | 'progress' | 'suffixStart'>, trailingLogBytes: number): void {
    if (this.#followers.size === 0) return;
    if (raft.role !== 'leader') this.#followers.clear();
    // The lowest index after which at most `trailingLogBytes` of log follow.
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

  /** The factor by which the log may exceed its configured size and entry limits while followers are recovering. */
  get logLimitFactor(): number {
    const attempts = Math.max(1, ...[...this.#followers.values()].map((follower) => follower.attempts));
    return Math.min(2 ** attempts, LOG_LIMIT_FACTOR_MAX);
  }

  /** Returns the factor by which the snapshot rate limit is raised for this follower. */
  rateLimitFactor(followerId: ReplicaId): number {
    return 2 ** Math.max(0, (this.#followers.get(followerId)?.attempts ?? 1) - 1);
  }
}
