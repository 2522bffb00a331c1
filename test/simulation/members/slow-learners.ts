// Tells a learner that receives entries more slowly than the clients write from one that receives none.
import type { Cluster } from '../cluster.js';

/** A slow learner has received at least this many entries, and still lacks at least as many. */
const ENTRIES_MIN = 100;

/** Returns a function that tells whether a learner has advanced since this call, but is still far behind its leader. */
export function watchForSlowLearner(cluster: Cluster): () => boolean {
  const startIndexes = new Map(replicasOf(cluster).map(({ key, raft }) => [key, raft.lastIndex]));
  return () => {
    const replicas = replicasOf(cluster);
    const leaders = replicas.filter(({ raft }) => raft.role === 'leader');
    return replicas.some(({ key, group, raft: { id, lastIndex } }) => {
      const leader = leaders.find((other) => other.group === group)?.raft;
      if (leader?.conf.learners.includes(id) !== true) return false;
      return lastIndex - (startIndexes.get(key) ?? 0) >= ENTRIES_MIN && leader.lastIndex - lastIndex >= ENTRIES_MIN;
    });
  };
}

function replicasOf(cluster: Cluster) {
  return cluster.nodes
    .flatMap(({ multiRaft }) => multiRaft?.replicas ?? [])
    .map((replica) => {
      const { raft } = replica.inspect();
      return { key: `${replica.groupId}/${raft.id}`, group: replica.groupId, raft };
    });
}
