// The liveness condition for the automatic replacement of a dead node's shards (docs/how-to/operate/add-remove-nodes.md).
import { META_GROUP } from '../../../ts/proto/frame.js';
import { isDecommissioning } from '../../../ts/proto/group-conf.js';
import { Availability, type AvailabilityDeps } from '../availability.js';
import type { GroupChecker } from '../group-checker.js';
import type { SimulatedNode } from '../node.js';

/**
 * Returns the shards that still have a replica on a `dead` node, except those with an accepted cause to be unavailable.
 * Returns none if the meta group has such a cause, if fewer than `replicaCount` nodes may receive replicas, or if a move
 * waits for an unavailable shard. Returns the meta group while it has yet to elect a leader.
 */
export function groupsAwaitingReplacement(
  deps: AvailabilityDeps,
  dead: readonly SimulatedNode[],
  replicaCount: number,
): number[] {
  const { groups, copies } = deps;
  const availability = new Availability(deps);
  const unavailable = groups.filter((group) => availability.causeFor(group) !== undefined);
  const leader = groups.find(({ group }) => group === META_GROUP)?.leader?.node;
  if (unavailable.some(({ group }) => group === META_GROUP)) return [];
  if (leader === undefined) return [META_GROUP];
  if (deps.nodes.filter((node) => mayReceiveReplicas(node, leader)).length < replicaCount) return [];
  const shards = groups.filter((shard) => shard.group !== META_GROUP && !unavailable.includes(shard));
  // Only a few shards move at a time, so such a move can hold back the others too.
  const isHeldBack = (shard: GroupChecker): boolean =>
    copies.membersOf(shard).some((node) => unavailable.some((other) => cannotReceive(node, shard, other)));
  if (shards.some(isHeldBack)) return [];
  return shards
    .filter((shard) => copies.membersOf(shard).some((node) => dead.includes(node)))
    .map(({ group }) => group);
}

/**
 * Returns whether the node has no state of `shard`, and gets none before the shard `unavailable` returns. Either its
 * rebuild needs that shard, or its replica of that shard may still apply a split (docs/internals/replica-safety.md).
 */
function cannotReceive(node: SimulatedNode, shard: GroupChecker, unavailable: GroupChecker): boolean {
  const appliedIndexOf = ({ group }: GroupChecker) => node.multiRaft?.find(group)?.appliedIndex;
  const applied = appliedIndexOf(unavailable);
  if (applied === undefined || (appliedIndexOf(shard) ?? 0) > 0) return false;
  return node.storeCondition.isDamageKnown || applied < (shard.origin?.index ?? 0);
}

function mayReceiveReplicas(node: SimulatedNode, leader: SimulatedNode): boolean {
  const { id, running, hasLostLog, wiped, labels } = node;
  const conf = leader.multiRaft?.membership.conf;
  if (conf === undefined || !conf.members.has(id) || isDecommissioning(conf, id)) return false;
  // A disk that has failed recently counts as unhealthy for longer than a run lasts.
  const isHealthy = node === leader || leader.raft?.healthOf(id) === 'healthy';
  return running && !hasLostLog && !wiped && labels.vote !== 'never' && isHealthy;
}
