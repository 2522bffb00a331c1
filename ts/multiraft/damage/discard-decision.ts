// The decision to delete this node's store, as a pure function. `StoreRepair` collects the facts on each tick, from the
// moment at which it has planned the discard and has begun to ask its peers for confirmations.

import type { DiscardSources } from '../../proto/control-messages.js';
import type { ReplicaId } from '../../raft/messages.js';

export interface StoreFacts {
  /** The replicas that run on this node. */
  readonly replicas: readonly ReplicaFacts[];
  /** True if the store still has the data of removed replicas. They do not run, and no peer is asked about them. */
  readonly hasRetainedReplicas: boolean;
  /** True if a split has taken keys from one of `replicas`, and the new shard is not among them yet. */
  readonly hasUnreportedSplitChild: boolean;
}

export interface ReplicaFacts {
  readonly isInstallingSnapshot: boolean;
  /** False for a new shard replica that still waits for its first snapshot. */
  readonly hasHadState: boolean;
  /** True if a leader has contradicted entries that this replica knows to be committed. */
  readonly hasConflict: boolean;
  /** True if a split has created the replica, and its log has received no entry since. */
  readonly hasNoEntrySinceSplit: boolean;
  readonly term: number;
  /** Whether the replica knows a leader of `term`. */
  readonly hasLeader: boolean;
  /** The local log has all entries after this index. */
  readonly compactedIndex: number;
  /** The last applied index that is durable in the store. The log may be compacted up to it at any time. */
  readonly flushedIndex: number;
  /**
   * The response to this discard from the leader of the highest term, which may be this replica. It approves the copies
   * of `members` that have applied `index`, and so know every removal that an earlier leader has committed.
   */
  readonly sources: Pick<DiscardSources, 'term' | 'index' | 'members'> | undefined;
  /**
   * The copies that peers have confirmed for this discard, with their applied indexes. Each confirmation is recent, was
   * sent after a scrub, and covers all keys of this replica, if necessary together with those of newer shards.
   */
  readonly copies: readonly { readonly replica: ReplicaId; readonly index: number }[];
}

/** A reason to keep the store. */
export type DiscardBlocker =
  | 'retainedReplica'
  | 'unreportedSplit'
  | 'installingSnapshot'
  | 'conflict'
  | 'noCopy'
  | 'copyBehindLog'
  | 'noLeader'
  | 'noSourcesInTerm'
  | 'noCopyApproved';

// SAFETY: the store is deleted, although most of it is readable.
// Claim:   no data is lost that the cluster had before, and Raft's guarantees are unaffected.
// Why:     for each replica, a peer has read its own whole store since this discard was planned, and confirms a state
//          from which this node's log continues: the log is never compacted past the flushed index (safety rule 5).
//          Terms, votes and entries are in the WAL, and tombstones in the damage file, which are both kept.
//          The peer catches up from the logs before it sends a snapshot. Its state need not be flushed, because it
//          applies only entries that are durable in its own log.
// Assumes: that peer's data survives until it has sent the snapshot. `Confirmations` shows that no step deletes it.
// Tested:  test/unit/multiraft/discard-decision.test.ts, test/sim/scenarios/store-damage.test.ts,
//          test/sim/scenarios/last-intact-replica.test.ts
/** Returns the first reason to keep the store, or undefined if it may be deleted now. */
export function discardBlocker(store: StoreFacts): DiscardBlocker | undefined {
  // In these two cases, the store has keys that belong to no running replica, and that no peer has confirmed.
  if (store.hasRetainedReplicas) return 'retainedReplica';
  if (store.hasUnreportedSplitChild) return 'unreportedSplit';
  return store.replicas.map(replicaBlocker).find((blocker) => blocker !== undefined);
}

function replicaBlocker(replica: ReplicaFacts): DiscardBlocker | undefined {
  if (replica.isInstallingSnapshot) return 'installingSnapshot';
  if (!replica.hasHadState) return undefined;
  // The replica may have the only copy of acknowledged writes.
  if (replica.hasConflict) return 'conflict';
  if (replica.copies.length === 0) return 'noCopy';
  // A copy, followed by the entries of the local log, must yield everything that the store has.
  const indexMin = Math.max(replica.compactedIndex, replica.flushedIndex);
  const copies = replica.copies.filter(({ index }) => index >= indexMin);
  if (copies.length === 0) return 'copyBehindLog';
  return leaderBlocker(replica, copies);
}

// SAFETY: this node confirms its copy, so that the leader may remove peer P. It then finds damage, and P confirms its
// own copy for the discard. Each step would delete the copy on which the other relies.
// Claim:   a discard relies on P only if a removal of P needs a confirmation from after the discard was planned.
// Why:     to remove P, a leader needs a confirmation from a replica that has an entry of that leader's term
//          (`RemovalGuard`). The discard waits for `DiscardSources` from a leader of at least this replica's term.
//          - That leader forgets its confirmations before it responds. So its removal of P is either proposed already,
//            and P is not approved, or starts again.
//          - An earlier leader's proposal is in that leader's log, or cannot commit any more.
//          - A later leader has no confirmation from this replica, which has no entry of its term.
//          - For the same reason, no leader has one from a replica that has no entry since its split. That replica does
//            not wait for a leader, because its group may have no quorum until other nodes are rebuilt.
// Assumes: the leader has committed an entry in its term. discard-sources.ts describes the one exception.
// Limit:   a replica also counts as having no entry since its split if its log ends with a later snapshot, and the
//          group still has its first configuration. P's node then keeps its data only as a retained replica.
// Tested:  test/unit/multiraft/discard-decision.test.ts, test/sim/scenarios/last-intact-replica.test.ts
/** Returns undefined if the discard may rely on one of `copies`, because the group will keep it. */
function leaderBlocker(replica: ReplicaFacts, copies: ReplicaFacts['copies']): DiscardBlocker | undefined {
  const { sources } = replica;
  if (replica.hasNoEntrySinceSplit) return undefined;
  // For liveness: without a leader, the peer may never reach the end of this log, which its snapshot has to cover.
  if (!replica.hasLeader) return 'noLeader';
  if (sources === undefined || sources.term < replica.term) return 'noSourcesInTerm';
  const isApproved = copies.some((copy) => sources.members.includes(copy.replica) && copy.index >= sources.index);
  return isApproved ? undefined : 'noCopyApproved';
}
