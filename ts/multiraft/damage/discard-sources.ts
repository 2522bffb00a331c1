// The part of a group's leader in a discard: it names the members on whose copies the discarding node may rely.

import type { DiscardSources } from '../../proto/control-messages.js';
import { isJoint } from '../../proto/group-conf.js';
import { nodeOf } from '../../proto/replica-ids.js';
import type { RaftConfiguration } from '../../raft/configuration.js';
import type { ReplicaId } from '../../raft/messages.js';
import { isUnhealthy } from '../disk-health.js';
import type { Replica } from '../replica.js';
import { replicaOnNode } from '../shards/shard-members.js';

/** What a leader knows when a node asks for a discard. */
export interface LeaderFacts {
  /** The index of the leader's first entry in its term. */
  readonly termStartIndex: number;
  readonly commitIndex: number;
  readonly lastIndex: number;
  /** The last configuration in the log, committed or not. */
  readonly latestConf: RaftConfiguration;
  readonly isCommittedConfJoint: boolean;
  /** The voters that need a snapshot. */
  readonly needingSnapshot: readonly ReplicaId[];
  /** The other voters that report damage, or plan a discard. */
  readonly damaged: readonly ReplicaId[];
  /** The leader, and the voters that are caught up and have a healthy disk. */
  readonly takingEntries: readonly ReplicaId[];
  /** The replica on the node that asks. */
  readonly requester: { readonly isLeader: boolean; readonly needsSnapshot: boolean };
}

/** Returns the response to `node`'s request `id`, or undefined if the replica does not lead or cannot respond yet. */
export function discardSourcesOf(replica: Replica, id: number, node: number): DiscardSources | undefined {
  const { groupId: group, replicaId, term, termStartIndex, commitIndex, lastIndex, latestConf, conf, damage } = replica;
  if (termStartIndex === undefined) return undefined;
  const followers = latestConf.allVoters.filter((voter) => voter !== replicaId);
  const takesEntries = (voter: ReplicaId) => replica.isCaughtUp(voter) && !isUnhealthy(replica.healthOf(voter));
  const sources = chooseSources({
    ...{ termStartIndex, commitIndex, lastIndex, latestConf },
    isCommittedConfJoint: isJoint(conf),
    needingSnapshot: followers.filter((voter) => replica.needsSnapshot(voter)),
    damaged: followers.filter((voter) => damage.affects(voter)),
    takingEntries: [replicaId, ...followers.filter(takesEntries)],
    requester: {
      isLeader: node === nodeOf(replicaId),
      needsSnapshot: replica.needsSnapshot(replicaOnNode(conf, node)),
    },
  });
  return sources && { type: 'discardSources', group, id, term, ...sources };
}

/**
 * Returns the members that may serve as sources, and the index that they must have applied. Returns undefined if the
 * discard has to wait, usually until the leader has committed an entry in its term.
 *
 * A damaged store accepts no snapshot. If a voter needs one, the leader may thus commit nothing until that voter has
 * discarded its store, and so responds without a commit. It responds to every node, not only to that voter, because two
 * nodes could otherwise wait for each other: each needs a snapshot in one group, and a response in the group in which
 * the other node needs a snapshot.
 *
 * Until this leader has committed an entry, an earlier leader's entry that ends a joint configuration might still
 * commit, and remove the outgoing voters. They are therefore not named as sources, unless the requester cannot have
 * confirmed its copy for their removal, or the removal cannot have begun. Any other removed replica would be retained.
 */
export function chooseSources(leader: LeaderFacts): Pick<DiscardSources, 'index' | 'members'> | undefined {
  const { termStartIndex, commitIndex, latestConf, needingSnapshot, requester } = leader;
  const hasCommittedInTerm = commitIndex >= termStartIndex;
  if (!hasCommittedInTerm && needingSnapshot.length === 0) return undefined;
  if (requester.isLeader && mustSendSnapshotFirst(leader)) return undefined;
  // A member that needs a snapshot lacks a compacted entry, and so any configuration after the committed one.
  const mayQuorumHaveConf = latestConf.voteResult((voter) => !needingSnapshot.includes(voter)) === 'won';
  const mayHaveConfirmedEnd = leader.isCommittedConfJoint || (mayQuorumHaveConf && !requester.needsSnapshot);
  const voters = hasCommittedInTerm || !mayHaveConfirmedEnd ? latestConf.allVoters : latestConf.voters;
  const members = [...new Set([...voters, ...latestConf.learners])];
  return { index: Math.max(1, Math.min(termStartIndex, commitIndex)), members };
}

// SAFETY: a leader discards its store while it has uncommitted entries, and a voter needs a snapshot from it.
// Claim:   the rebuild, which waits for the commit of the leader's last entry, does not wait for that snapshot.
// Why:     the leader keeps its store unless it forms a quorum with undamaged voters that take its entries. They commit
//          its whole log, and one of them can then lead. Waiting for a log without uncommitted entries instead would
//          never end under constant writes. A damaged voter is no reason to wait: it is rebuilt from any peer, and may
//          be waiting for this node's discard in another group.
// Assumes: that quorum lasts until the entries are committed. Otherwise the rebuild may wait for the missing voter to
//          return. No data is lost either way, because that depends only on the confirmations.
// Tested:  test/sim/scenarios/stale-store.test.ts, test/sim/scenarios/quorum-after-refusal.test.ts
/** Returns whether a leader must keep its store. */
function mustSendSnapshotFirst(leader: LeaderFacts): boolean {
  const { commitIndex, lastIndex, latestConf, needingSnapshot, damaged, takingEntries } = leader;
  if (commitIndex === lastIndex || needingSnapshot.every((voter) => damaged.includes(voter))) return false;
  return latestConf.voteResult((voter) => takingEntries.includes(voter) && !damaged.includes(voter)) !== 'won';
}
