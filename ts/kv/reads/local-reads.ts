// Decides whether this node's own data may be read. All read paths use these conditions: requests, cached reads on the
// node's thread, and the routes that are published to another thread.
import { EraftError } from '../../base/errors.js';
import type { ClusterView } from '../../multiraft/cluster-view.js';
import type { ReplicaHandle } from '../../multiraft/replica-handle.js';

/**
 * Returns an error if this node must not serve reads from its local data. That is the case if its data directory is not
 * the one that the cluster has recorded for it, for example after a wipe. Lost keys would then appear never to have
 * existed.
 */
export function checkLocalReadsAllowed(cluster: ClusterView): EraftError | null {
  return cluster.membership.state === 'identityMismatch'
    ? new EraftError('ERAFT_IDENTITY_MISMATCH', cluster.problem ?? 'this node is not a member of the cluster')
    : null;
}

/**
 * Returns whether a synchronous read may use the replica's applied state. If not, the read is sent as a request, which
 * can wait or go to another replica.
 *
 * SAFETY: a synchronous read bypasses the read queue.
 * Claim:   it returns neither data that a consistency check has rejected, nor a key that expired while its only
 *          voter was down.
 * Why:     a quarantined replica is refused. So is a sole voter that has not added its downtime yet, even while no key
 *          has a TTL: replaying the log can create one, and another thread would see it before this one does.
 * Tested:  test/integration/embed/worker.test.ts, test/sim/scenarios/downtime.test.ts
 */
export function isReadableSynchronously(replica: ReplicaHandle): boolean {
  return !replica.isStopped && !replica.isQuarantined && !mayHaveDowntimePending(replica);
}

/** Returns true until a sole voter has applied its no-op entry, which adds the node's downtime to TTL time. */
export function mayHaveDowntimePending(replica: ReplicaHandle): boolean {
  return !replica.isEstablishedLeader && isSoleVoter(replica);
}

export function isSoleVoter({ latestConf, replicaId }: ReplicaHandle): boolean {
  return latestConf.allVoters.length === 1 && latestConf.isVoter(replicaId);
}

/** Returns the log time from which remaining TTLs are computed. It keeps advancing while the shard is idle. */
export function currentLogTime({ logTime, lease }: ReplicaHandle): number {
  return Math.max(logTime.now, lease.leaderLogTime);
}
