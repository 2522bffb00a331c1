// A split moves part of a *parent* group's key range to a new *child* group, whose replicas inherit the ids of the
// parent's replicas. The *meta group* stores the cluster's metadata. It splits only once, when it hands all user keys
// to the first shard. A *tombstone* is a durable mark that a replica id must never be used on this node again.
import { makeReplicaId } from '../../proto/replica-ids.js';
import type { ReplicaId } from '../../raft/messages.js';
import type { GroupRecovery, Storage } from '../../storage/index.js';
import type { Replica } from '../replica.js';

export interface CreationGuardOptions<Waiter> {
  readonly storage: Storage;
  readonly nodeId: number;
  readonly metaGroupId: number;
  readonly find: (groupId: number) => Replica<Waiter> | undefined;
  /** Returns whether the local replica of the meta group is repairing a damaged log. */
  readonly isRepairing: () => boolean;
}

// SAFETY: a replica is created on a node, either from a split or without any state.
// Claim:   no replica is created with an id under which this node voted or acknowledged before it lost data, through
//          log corruption or a rollback of its directory.
// Why:     a learner's acknowledgements do not count, and the leader that creates it resets its progress
//          (`ReplicaLifecycle`). A replica that votes from the start comes from a split, and inherits the id of the
//          parent's local replica. A shard replica that loses data is replaced by one with a new id (`LostReplicas`).
//          An equal id therefore means that the parent's local replica has passed the split exactly once, by applying
//          it or by installing a later snapshot.
//
// The meta group is the exception, because its replica is repaired and keeps its id. No child of the meta group is
// created during the repair, and before the repair ends, that id is tombstoned in the only child that the meta group
// ever has. A node that must not create a replica reports it as lost, and the group removes it.
//
// Tested:  test/kv/replica-creation.test.ts
/** Decides whether a replica may be created on this node. */
export class CreationGuard<Waiter> {
  readonly #options: CreationGuardOptions<Waiter>;

  constructor(options: CreationGuardOptions<Waiter>) {
    this.#options = options;
  }

  /** Returns whether this node may create the replica that a split of group `parent` has assigned to it. */
  mayInheritId(parent: number, replicaId: ReplicaId): boolean {
    const { find, metaGroupId, isRepairing } = this.#options;
    return find(parent)?.raft.id === replicaId && !(parent === metaGroupId && isRepairing());
  }

  /**
   * Returns whether a replica has neither voted nor appended since its split, so `mayInheritId` may not have been
   * checked yet.
   */
  isUntouchedSinceSplit({ vote, lastIndex, confIndex }: GroupRecovery): boolean {
    return vote === 0 && lastIndex === confIndex;
  }

  /**
   * The id of the first shard's replica that must be tombstoned before the meta group's repair ends. Zero if the meta
   * group has never split, and null if that is not known yet. After its split, the meta group's range is marked
   * `system`.
   */
  get replicaToTombstone(): ReplicaId | null {
    const { storage, metaGroupId, nodeId, find } = this.#options;
    const metaReplica = find(metaGroupId);
    if (metaReplica === undefined || metaReplica.applier.applied < metaReplica.raft.commit) return null;
    return storage.stateMachine.keyRange(metaGroupId)?.system === true ? makeReplicaId(nodeId, 0) : 0;
  }

  // SAFETY: a node is asked to create a replica before it has applied the split that creates the group.
  // Claim:   a replica is never created twice. Otherwise the split would write its state under an existing empty
  //          replica, which may have a different id and may have voted.
  // Why:     a split gives the child keys that its parent had. The split may thus still be pending while a local group
  //          contains the child's start key, or has no state yet and may receive one that contains it. Likewise, a
  //          group waits while a local group without state may be one of its descendants. The sender repeats its
  //          request.
  // Tested:  test/kv/split-races.test.ts
  /**
   * Returns whether a split that involves `group` may still be applied on this node.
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
        // An ancestor has a lower group id than its descendants, and its start key is not after theirs.
        const mayContainStart =
          otherGroup < group ? Buffer.compare(otherStart, start) <= 0 : Buffer.compare(start, otherStart) <= 0;
        if (mayContainStart) return true;
      } else if (!range.system && Buffer.compare(range.start, start) <= 0) {
        if (range.end.length === 0 || Buffer.compare(start, range.end) < 0) return true;
      }
    }
    return false;
  }
}
