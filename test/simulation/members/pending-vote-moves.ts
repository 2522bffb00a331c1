// The liveness condition for the automatic movement of votes (ts/kv/admin/autopilot.ts).
import type { Cluster } from '../cluster.js';
import { pairsInOneZone } from '../invariants/vote-moves-are-justified.js';
import type { RunOptions } from '../run-options.js';

/**
 * Returns whether a healthy learner should still take over a vote: from a voter that is down, or to spread the votes
 * over the zones. Also returns true while there is no leader, so that the caller keeps waiting.
 */
export function hasPendingVoteMove(cluster: Cluster, { replaceAfterMs, safetyMs }: RunOptions): boolean {
  const leader = cluster.leader();
  const multiRaft = leader === 0 ? null : cluster.node(leader).multiRaft;
  if (multiRaft === null) return true;
  const { raft } = multiRaft.metaReplica.inspect();
  const { voters, learners } = raft.conf;
  const nodeOf = (id: number) => cluster.nodes.find((node) => node.id === id);
  const isUp = (id: number): boolean => nodeOf(id)?.running === true;
  // A disk or a link that has failed recently counts as unhealthy for longer than a run lasts.
  const isHealthy = (id: number): boolean =>
    isUp(id) &&
    nodeOf(id)?.hasLostLog === false &&
    (id === leader || raft.isCaughtUp(id)) &&
    raft.healthOf(id) === 'healthy' &&
    !multiRaft.cluster.hasBrokenLink(id);
  const spares = learners.filter((id) => isHealthy(id) && nodeOf(id)?.labels.vote !== 'never');
  if (spares.length === 0 || !isHealthy(leader)) return false;
  // Spreading is expected only if all voters are healthy. A voter that is down is replaced after `replaceAfterMs`,
  // which some runs set far beyond their own length.
  if (!voters.every(isHealthy)) return !voters.every(isUp) && replaceAfterMs < safetyMs;
  const sharing = (ids: readonly number[]): number => pairsInOneZone(ids.map((id) => nodeOf(id)?.labels.zone));
  return voters.some((from) =>
    spares.some((to) => sharing(voters.map((id) => (id === from ? to : id))) < sharing(voters)),
  );
}
