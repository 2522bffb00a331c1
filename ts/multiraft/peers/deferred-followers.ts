// The part of thrifty replication (ts/raft/thrifty.ts) that spans the groups of a node. A *deferred* follower was not
// needed for the last quorum, and receives its entries late and in batches.
import { nodeOf } from '../../proto/replica-ids.js';
import type { SharedDeferral } from '../../raft/config.js';
import type { RaftConfiguration } from '../../raft/configuration.js';
import type { ReplicaId } from '../../raft/messages.js';
import type { RaftNode } from '../../raft/raft-node.js';
import type { CoalescingTimer } from '../coalescing-timer.js';

/** With this many busy groups, each appends too few entries in `followerDelayMs` to form a batch. */
const BUSY_GROUPS_MIN = 4;
/** Entries that no quorum waits for are then delayed further, by this multiple of `followerDelayMs`. */
const BACKLOG_DELAY_FACTOR = 8;
/** Bounds the map, which retains the keys of old configurations. Clearing it only makes batches smaller. */
const PLACEMENTS_MAX = 4_096;

/**
 * Makes the groups whose voters are on the same nodes defer the same followers. If each group chose for itself, every
 * batch of entries would wake all of those nodes, and cost each an fsync.
 */
export class SharedDeferrals {
  readonly #byPlacement = new Map<string, SharedDeferral>();

  readonly get = (follower: ReplicaId, { voters, outgoing }: RaftConfiguration): SharedDeferral => {
    const key = [[follower], voters, outgoing].map((ids) => ids.map(nodeOf).sort((a, b) => a - b)).join('/');
    const deferral = this.#byPlacement.get(key) ?? { deferEntries: false };
    if (this.#byPlacement.size >= PLACEMENTS_MAX) this.#byPlacement.clear();
    this.#byPlacement.set(key, deferral);
    return deferral;
  };
}

export interface DeferredFollowerTimers {
  /** Sends entries to the followers that were not needed for a quorum. */
  readonly deferredFollower: CoalescingTimer;
  /** Does the same after a longer delay, while many groups are busy. */
  readonly followerBacklog: CoalescingTimer;
}

type Leader = Pick<RaftNode, 'hasDeferred' | 'flushDeferred' | 'awaitsQuorum' | 'commit' | 'lastIndex'>;

// SAFETY: while many groups are busy, deferred followers wait longer than `followerDelayMs`.
// Claim:   a stalled follower in the quorum delays a request by at most twice `followerDelayMs`.
// Why:     the short timer runs as long as the group waits for a quorum. An entry that is uncommitted at two
//          consecutive expiries is sent to all followers. A pending ReadIndex round goes to all followers at the next
//          expiry if every entry is committed, and otherwise with the uncommitted entries.
// Assumes: `schedule` is called after each Ready.
// Tested:  test/unit/multiraft/deferred-followers.test.ts
/** Decides when the leader of one group sends to its deferred followers. */
export class DeferredFlush {
  readonly #raft: Leader;
  readonly #timers: DeferredFollowerTimers;
  readonly #delayMs: number;
  readonly #scheduleReplica: () => void;
  /** The last index of the log when the short timer last expired. */
  #previousLastIndex = 0;

  constructor(raft: Leader, timers: DeferredFollowerTimers, delayMs: number, scheduleReplica: () => void) {
    this.#raft = raft;
    this.#timers = timers;
    this.#delayMs = delayMs;
    this.#scheduleReplica = scheduleReplica;
  }

  schedule(): void {
    if (this.#raft.hasDeferred) this.#timers.deferredFollower.schedule(this.#onDelayElapsed, this.#delayMs);
  }

  stop(): void {
    this.#timers.deferredFollower.cancel(this.#onDelayElapsed);
    this.#timers.followerBacklog.cancel(this.#flush);
  }

  readonly #onDelayElapsed = (): void => {
    const { awaitsQuorum, commit, lastIndex } = this.#raft;
    const { deferredFollower, followerBacklog } = this.#timers;
    const isEntryOverdue = commit < this.#previousLastIndex;
    const awaitsOnlyReads = awaitsQuorum && commit === lastIndex;
    this.#previousLastIndex = lastIndex;
    if (deferredFollower.lastBatchSize < BUSY_GROUPS_MIN || isEntryOverdue || awaitsOnlyReads) {
      this.#flush();
      return;
    }
    followerBacklog.schedule(this.#flush, BACKLOG_DELAY_FACTOR * this.#delayMs);
    if (awaitsQuorum) this.schedule();
  };

  readonly #flush = (): void => {
    if (!this.#raft.hasDeferred) return;
    this.#raft.flushDeferred();
    this.#scheduleReplica();
  };
}
