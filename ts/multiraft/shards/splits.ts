// A split divides a shard at a key. It is an entry in the log of the *parent* group, which keeps the lower keys. A new
// *child* group, with replicas on the same nodes, receives the others.
import type { GroupConf } from '../../proto/group-conf.js';
import { ROLE } from '../../proto/group-conf.js';
import { makeReplicaId } from '../../proto/replica-ids.js';
import type { ShardOrigin } from '../../proto/splitting.js';

/** The parent's view of a group that a split has created. */
export interface SplitChild {
  /** True once the child has committed an entry of its own, which means that a quorum of its replicas exists. */
  readonly hasCommitted: boolean;
}

// SAFETY: the replicas of a split child are created at different times.
// Claim:   the child always reaches a quorum, every member is eventually created, and no replica leads without the
//          state from the split.
// Why:     the parent makes no membership change, and does not leave a joint configuration, until the child has
//          committed an entry. Both thus have members on the same nodes, and each node creates its replica when it
//          applies the split. A node that skips the split by installing a snapshot is asked to create an empty replica
//          (`ReplicaLifecycle`). That replica votes, but does not campaign until it has received the state.
// Assumes: a leader changes members only after applying the entries of earlier terms, so it knows all earlier splits.
//          Pending children are known again after a restart, because a child's first configuration names its parent.
// Tested:  test/kv/splits.test.ts, test/kv/split-races.test.ts
/** Tracks the splits of one group that are in progress. */
export class SplitTracker {
  #lastSplitIndex = 0;
  #pendingChildren: readonly SplitChild[] = [];
  /** The number of splits applied since this process started. */
  appliedCount = 0;

  onSplitAppended(index: number): void {
    this.#lastSplitIndex = index;
  }

  /** Called when the log was truncated or replaced, and now ends at `index`. */
  onLogTruncated(index: number): void {
    this.#lastSplitIndex = Math.min(this.#lastSplitIndex, index);
  }

  onChildCreated(child: SplitChild): void {
    this.appliedCount += 1;
    this.#pendingChildren = [...this.#pendingChildren, child];
  }

  /** Returns whether the last split entry is in `(applied, target]`. */
  hasSplitToApply(applied: number, target: number): boolean {
    return applied < this.#lastSplitIndex && this.#lastSplitIndex <= target;
  }

  /** Returns whether all splits are applied and their children have committed, so that the membership may change. */
  isComplete(applied: number): boolean {
    return this.#lastSplitIndex <= applied && this.#allChildrenCommitted();
  }

  #allChildrenCommitted(): boolean {
    if (this.#pendingChildren.length > 0)
      this.#pendingChildren = this.#pendingChildren.filter(({ hasCommitted }) => !hasCommitted);
    return this.#pendingChildren.length === 0;
  }
}

/**
 * Returns the first configuration of a split child. It has the same replicas as the parent at the time of the split.
 */
export function childConf(conf: GroupConf, parent: number, origin: ShardOrigin): GroupConf {
  const members = [...conf.members].map(([id, { role }]) => [id, { directoryId: null, role, address: '' }] as const);
  return {
    ...conf,
    members: new Map(members),
    nextId: Math.max(conf.nextId, makeReplicaId(0, 1)),
    parent,
    origin,
    splitLimits: undefined,
  };
}

/** Returns whether the configuration is joint. */
export function isJoint({ members }: GroupConf): boolean {
  return [...members.values()].some(({ role }) => (role & ROLE.outgoing) !== 0);
}
