// The part of a group's leader in a discard: it names the members on whose copies the discarding node may rely.

import type { DiscardSources } from '../../proto/control-messages.js';
import { isJoint } from '../../proto/group-conf.js';
import { nodeOf } from '../../proto/replica-ids.js';
import { isUnhealthy } from '../disk-health.js';
import type { Replica } from '../replica.js';
import { replicaOnNode } from '../shards/shard-members.js';

/**
 * Returns the leader's response to `node`, or undefined if the replica does not lead or has to commit an entry first.
 *
 * A damaged store accepts no snapshot. If a voter needs one, the leader may thus commit nothing until that voter has
 * discarded its store, and so responds without a commit. It responds to every node, not only to that voter, because two
 * nodes could otherwise wait for each other: each needs a snapshot in one group, and a response in the group in which
 * the other node needs a snapshot.
 *
 * Until this leader has committed an entry, an earlier leader's entry that ends a joint configuration might still
 * commit, and remove the outgoing voters. They are therefore not named as sources, unless `node` cannot have confirmed
 * its copy for their removal, or the removal cannot have begun. Any other removed replica would be retained.
 */
export function discardSourcesOf(replica: Replica, id: number, node: number): DiscardSources | undefined {
  const { groupId: group, term, termStartIndex, commitIndex, latestConf, conf } = replica;
  if (termStartIndex === undefined) return undefined;
  const hasCommittedInTerm = commitIndex >= termStartIndex;
  const needsSnapshot = (member: number): boolean => replica.needsSnapshot(member);
  if (!hasCommittedInTerm && !latestConf.allVoters.some(needsSnapshot)) return undefined;
  if (node === nodeOf(replica.replicaId) && mustSendSnapshotFirst(replica)) return undefined;
  // A member that needs a snapshot lacks a compacted entry, and so any configuration after the committed one.
  const mayQuorumHaveConf = latestConf.voteResult((voter) => !needsSnapshot(voter)) === 'won';
  const mayHaveConfirmedEnd = isJoint(conf) || (mayQuorumHaveConf && !needsSnapshot(replicaOnNode(conf, node)));
  const voters = hasCommittedInTerm || !mayHaveConfirmedEnd ? latestConf.allVoters : latestConf.voters;
  const members = [...new Set([...voters, ...latestConf.learners])];
  return {
    type: 'discardSources',
    group,
    id,
    term,
    index: Math.max(1, Math.min(termStartIndex, commitIndex)),
    members,
  };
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
function mustSendSnapshotFirst(leader: Replica): boolean {
  const { replicaId, commitIndex, lastIndex, latestConf, damage } = leader;
  const needsLeader = (voter: number): boolean => leader.needsSnapshot(voter) && !damage.affects(voter);
  const takesEntries = (voter: number): boolean =>
    voter === replicaId || (leader.isCaughtUp(voter) && !isUnhealthy(leader.healthOf(voter)) && !damage.affects(voter));
  if (commitIndex === lastIndex || !latestConf.allVoters.some(needsLeader)) return false;
  return latestConf.voteResult(takesEntries) !== 'won';
}
