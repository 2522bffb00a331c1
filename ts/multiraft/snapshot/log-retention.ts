import type { ReplicaId } from '../../raft/messages.js';
import type { RaftNode } from '../../raft/raft-node.js';

/** The log kept for a recovering follower is at most this many times the log's usual limit. */
const LOG_LIMIT_FACTOR_MAX = 8;

interface RecoveringFollower {
  /** Starts at 1, and grows whenever the follower needs a new snapshot because the log was compacted too far. */
  readonly attempts: number;
  /** The follower needs the entries after this index: first that of its snapshot, and later its match index. */
  index: number;
  /** The time at which its first transfer started, it last stored a chunk, or its match index last advanced. */
  lastProgressAt: number;
  /** The time at which its first transfer started, or it last stored a chunk. */
  lastChunkAt: number;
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
   * Called when a snapshot at `index` or later is opened for a follower. That counts as another attempt only if the
   * entries that the follower needed after its previous snapshot were compacted, and not after a restart or an error.
   *
   * @param firstIndex - The first index of the log.
   */
  onTransferStarted(followerId: ReplicaId, index: number, firstIndex: number, now: number): void {
    const previous = this.#followers.get(followerId);
    const attempts = previous === undefined ? 1 : previous.attempts + Number(previous.index < firstIndex - 1);
    // Another attempt is not progress, so the follower keeps its earlier times.
    this.#followers.set(followerId, { lastProgressAt: now, lastChunkAt: now, ...previous, attempts, index });
  }

  /** Called when the follower has stored a chunk. */
  onProgress(followerId: ReplicaId, now: number): void {
    const follower = this.#followers.get(followerId);
    if (follower === undefined) return;
    follower.lastProgressAt = now;
    follower.lastChunkAt = now;
  }

  someFollower(test: (followerId: ReplicaId, lastChunkAt: number) => boolean): boolean {
    return [...this.#followers].some(([id, { lastChunkAt }]) => test(id, lastChunkAt));
  }

  /** Stops retaining the log for a follower that is not expected to take a snapshot soon. */
  release(followerId: ReplicaId): void {
    this.#followers.delete(followerId);
  }

  /**
   * Advances each follower's `index` to its match index. Stops tracking followers that have left the group, are gone,
   * or are within `trailingLogBytes` of the end of the log.
   */
  update(
    raft: Pick<RaftNode, 'role' | 'progress' | 'suffixStart'>,
    trailingLogBytes: number,
    now: number,
    isGone: (followerId: ReplicaId, lastProgressAt: number) => boolean,
  ): void {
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
      if (match > follower.index) follower.lastProgressAt = now;
      follower.index = Math.max(follower.index, match);
      if (match >= caughtUpIndex || isGone(id, follower.lastProgressAt)) this.#followers.delete(id);
    }
  }

  /** The entries after this index must be kept. Infinity if no follower is recovering. */
  get retainAfterIndex(): number {
    return Math.min(...[...this.#followers.values()].map(({ index }) => index));
  }

  /** The factor by which the log may exceed its size limit while followers are recovering. */
  get logLimitFactor(): number {
    const attempts = Math.max(1, ...[...this.#followers.values()].map((follower) => follower.attempts));
    return Math.min(2 ** attempts, LOG_LIMIT_FACTOR_MAX);
  }

  /** Returns the factor by which the snapshot rate limit is raised for this follower. */
  rateLimitFactor(followerId: ReplicaId): number {
    return 2 ** ((this.#followers.get(followerId)?.attempts ?? 1) - 1);
  }
}
