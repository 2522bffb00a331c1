// The liveness condition for the automatic replacement of a dead node's shards (docs/how-to/operate/add-remove-nodes.md).
import { META_GROUP } from '../../../ts/proto/frame.js';
import { isDecommissioning } from '../../../ts/proto/group-conf.js';
import { Availability, type AvailabilityDeps } from '../availability.js';
import type { SimulatedNode } from '../node.js';

/**
 * Returns the shards that still have a replica on a `dead` node, except those with an accepted cause to be unavailable.
 * Returns none if the meta group has such a cause, or if fewer than `replicaCount` nodes may receive replicas. Returns
 * the meta group while it has yet to elect a leader.
 */
export function groupsAwaitingReplacement(
  deps: AvailabilityDeps,
  dead: readonly SimulatedNode[],
  replicaCount: number,
): number[] {
  const { groups, copies } = deps;
  const availability = new Availability(deps);
  const excused = groups.filter((group) => availability.causeFor(group) !== undefined).map(({ group }) => group);
  const leader = groups.find(({ group }) => group === META_GROUP)?.leader?.node;
  if (excused.includes(META_GROUP)) return [];
  if (leader === undefined) return [META_GROUP];
  if (deps.nodes.filter((node) => mayReceiveReplicas(node, leader)).length < replicaCount) return [];
  const shards = groups.filter(({ group }) => group !== META_GROUP && !excused.includes(group));
  return shards
    .filter((shard) => copies.membersOf(shard).some((node) => dead.includes(node)))
    .map(({ group }) => group);
}

function mayReceiveReplicas(node: SimulatedNode, leader: SimulatedNode): boolean {
  const { id, running, hasLostLog, wiped, labels } = node;
  const conf = leader.multiRaft?.membership.conf;
  if (conf === undefined || !conf.members.has(id) || isDecommissioning(conf, id)) return false;
  // A disk that has failed recently counts as unhealthy for longer than a run lasts.
  const isHealthy = node === leader || leader.raft?.healthOf(id) === 'healthy';
  return running && !hasLostLog && !wiped && labels.vote !== 'never' && isHealthy;
}
