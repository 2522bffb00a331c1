// A split moves part of a *parent* group's key range to a new *child* group, whose replicas inherit the ids of the
// parent's replicas. The *meta group* stores the cluster's metadata. It splits only once, when it hands all user keys
// to the *first shard*, and its key range is marked `system` from then on. A *tombstone* is a durable mark that a
// replica id must never be used in a group on this node again.
import { makeReplicaId } from '../../proto/replica-ids.js';
import type { ReplicaId } from '../../raft/messages.js';
import type { GroupRecovery, Storage } from '../../storage/index.js';
import type { Replica } from '../replica.js';

export interface CreationGuardOptions {
  readonly storage: Storage;
  readonly nodeId: number;
  readonly metaGroupId: number;
  /** Returns the local replica of a group, if there is one. */
  readonly find: (groupId: number) => Replica | undefined;
  /** Returns whether the local replica of the meta group is repairing a damaged log. */
  readonly isRepairing: () => boolean;
}

// SAFETY: a node has lost data, through log corruption or a rollback of its directory, and then creates a replica.
// Claim:   the replica does not reuse an id under which this node voted or acknowledged before the loss.
// Why:     a new replica is either a learner or a voter from a split. A learner is harmless: its acknowledgements do
//          not count, and the leader that creates it resets its progress (`ReplicaLifecycle`). A voter is created only
//          if the parent's local replica still has the same id (`mayInheritId`). After a data loss it would not,
//          because a damaged shard replica is replaced by one with a new id (`LostReplicas`).
//
// The meta group is the exception, because its damaged replica is repaired and keeps its id. The first shard's replica
// is therefore not created during the repair, and its id is tombstoned before the repair ends.
//
// A node that must not create a replica reports it as lost, and the group removes it.
//
// Tested:  test/kv/replica-creation.test.ts
/** Decides whether a replica may be created on this node. */
export class CreationGuard {
  readonly #options: CreationGuardOptions;

  constructor(options: CreationGuardOptions) {
    this.#options = options;
  }

  /** Returns whether this node may create the replica that a split of group `parent` has assigned to it. */
  mayInheritId(parent: number, replicaId: ReplicaId): boolean {
    const { find, metaGroupId, isRepairing } = this.#options;
    return find(parent)?.raft.id === replicaId && !(parent === metaGroupId && isRepairing());
  }

  /**
   * Returns whether a replica that was found on disk at startup has neither voted nor appended since the split that
   * created it. (A new child's log ends at `confIndex`, the index of its configuration.) The node may then have stopped
   * before it checked `mayInheritId`, so the caller must check it now.
   */
  isUntouchedSinceSplit({ vote, lastIndex, confIndex }: GroupRecovery): boolean {
    return vote === 0 && lastIndex === confIndex;
  }

  /**
   * The id of the first shard's replica that must be tombstoned before the meta group's repair ends. Zero if the meta
   * group has never split. Null if that is not known yet, because committed entries are still unapplied.
   */
  get replicaToTombstone(): ReplicaId | null {
    const { storage, metaGroupId, nodeId, find } = this.#options;
    const metaReplica = find(metaGroupId);
    if (metaReplica === undefined || metaReplica.appliedIndex < metaReplica.commitIndex) return null;
    // A replica id combines a node id with an ordinal. The first shard inherits the meta group's ids, whose ordinal is
    // zero.
    return storage.stateMachine.keyRange(metaGroupId)?.system === true ? makeReplicaId(nodeId, 0) : 0;
  }

  // SAFETY: a node is asked to create a replica before it has applied the split that creates the group.
  // Claim:   a replica is never created twice. Otherwise the split would write its state under an existing empty
  //          replica, which may have a different id and may have voted.
  // Why:     the request is ignored, and later repeated by its sender, in these cases:
  // - A local group still contains the new group's start key, so its split is yet to be applied.
  // - A local group has no state yet and may be an ancestor. The snapshot that it receives may precede the split.
  // - A local group has no state yet and may be a descendant. The new group's log may contain the split that creates
  //   it.
  // Tested:  test/kv/split-races.test.ts
  /**
   * Returns whether a split that involves `group` may still be applied on this node.
   * @param start - The start key of `group`.
   * @param others - The local groups with their start keys, which are empty if unknown.
   */
  isSplitPending(
    group: number,
    start: Uint8Array,
    others: Iterable<readonly [group: number, start: Uint8Array]>,
  ): boolean {
    for (const [otherGroup, otherStart] of others) {
      const range = this.#options.storage.stateMachine.keyRange(otherGroup);
      if (range === null) {
        // The other group has no state yet. An ancestor has a lower group id than its descendants, and its start key is
        // not after theirs.
        const mayBeRelated =
          otherGroup < group ? Buffer.compare(otherStart, start) <= 0 : Buffer.compare(start, otherStart) <= 0;
        if (mayBeRelated) return true;
      } else if (!range.system && Buffer.compare(range.start, start) <= 0) {
        // An empty end key means that the range is unbounded.
        if (range.end.length === 0 || Buffer.compare(start, range.end) < 0) return true;
      }
    }
    return false;
  }
}
