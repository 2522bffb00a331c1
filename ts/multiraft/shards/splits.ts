// A split is an entry in the parent's log. The child's replicas are on the same nodes as the parent's.
import type { GroupConf } from '../../proto/group-conf.js';
import { makeReplicaId } from '../../proto/replica-ids.js';
import type { ShardOrigin } from '../../proto/splitting.js';

/** Returns true once a child has committed an entry of its own, which means that a quorum of its replicas exists. */
type HasChildCommitted = () => boolean;

// SAFETY: the replicas of a split child are created at different times.
// Claim:   the child always reaches a quorum, every member is eventually created, and no replica leads without the
//          state from the split.
// Why:     the parent makes no membership change, and does not leave a joint configuration, until the child has
//          committed an entry. Until then, parent and child thus have members on the same nodes. Each of those nodes
//          creates the child's replica when it applies the split. A node that skips the split by installing a snapshot
//          is asked to create an empty replica (`ReplicaLifecycle`). That replica votes, but does not campaign until it
//          has received the state.
// Assumes: a leader changes members only after applying the entries of earlier terms, so it knows all earlier splits.
//          Pending children are known again after a restart, because a child's first configuration names its parent.
// Tested:  test/unit/kv/splits.test.ts, test/unit/kv/split-races.test.ts
/** Tracks the splits of one group that are in progress. */
export class SplitTracker {
  #lastSplitIndex = 0;
  #pendingChildren: readonly HasChildCommitted[] = [];
  /** Grows with each applied split, when the child's local replica starts. Callers watch it only for changes. */
  appliedCount = 0;

  /** Returns whether the log has a split entry after `index`. */
  hasSplitAfter(index: number): boolean {
    return this.#lastSplitIndex > index;
  }

  onSplitAppended(index: number): void {
    this.#lastSplitIndex = index;
  }

  /** Called when the log was truncated or replaced, and now ends at `index`. */
  onLogTruncated(index: number): void {
    this.#lastSplitIndex = Math.min(this.#lastSplitIndex, index);
  }

  onChildCreated(hasCommitted: HasChildCommitted): void {
    this.appliedCount += 1;
    this.#pendingChildren = [...this.#pendingChildren, hasCommitted];
  }

  /** Returns whether the most recently appended split entry is after log index `applied`, and at or before `target`. */
  hasSplitToApply(applied: number, target: number): boolean {
    return applied < this.#lastSplitIndex && this.#lastSplitIndex <= target;
  }

  /** Returns whether all splits are applied and their children have committed, so that the membership may change. */
  isComplete(applied: number): boolean {
    return this.#lastSplitIndex <= applied && this.#allChildrenCommitted();
  }

  #allChildrenCommitted(): boolean {
    if (this.#pendingChildren.length > 0)
      this.#pendingChildren = this.#pendingChildren.filter((hasCommitted) => !hasCommitted());
    return this.#pendingChildren.length === 0;
  }
}

/**
 * Returns the first configuration of a split child. Its members have the same ids and roles as in `conf`, the parent's
 * configuration. Node details (data directory ids and addresses) and the settings for backups, splits and cost budgets
 * are cleared, because only the meta group stores them. The verdict and the stored rebuilds are kept, because each
 * replica of the child starts with the data of the parent's replica.
 *
 * @param origin - Records which shard was split, and why.
 */
export function childConf(conf: GroupConf, origin: ShardOrigin, firstSplitKey: string | undefined): GroupConf {
  const members = [...conf.members].map(
    ([id, { role, rebuild }]) => [id, { directoryId: null, role, rebuild }] as const,
  );
  return {
    ...conf,
    backup: undefined,
    members: new Map(members),
    // `nextId` must be above the replica ids of all members. A group's initial members have ordinal 0, so later ones
    // start at 1.
    nextId: Math.max(conf.nextId ?? 0, makeReplicaId(/* node */ 0, /* ordinal */ 1)),
    isInherited: true,
    origin,
    firstSplitKey,
    splitLimits: undefined,
    costBudgets: undefined,
  };
}
