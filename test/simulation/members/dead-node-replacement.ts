// The liveness condition for the automatic replacement of a dead node's shards (docs/how-to/operate/add-remove-nodes.md).
import { FIRST_SHARD } from '../../../ts/placement/shard-map-cache.js';
import { META_GROUP } from '../../../ts/proto/frame.js';
import { isDecommissioning } from '../../../ts/proto/group-conf.js';
import { Availability, type AvailabilityDeps } from '../availability.js';
import type { GroupChecker } from '../group-checker.js';
import type { SimulatedNode } from '../node.js';

/** As in ts/placement/move-scheduler.ts. */
const CONCURRENT_MOVES_MAX = 2;

/**
 * Returns the shards that still have a replica on a `dead` node, except those that have an `UnavailabilityCause` or wait
 * for a shard with one. Returns none if the meta group has such a cause, if fewer than `replicaCount` nodes may receive
 * replicas, or if the waiting moves can use up the limit on concurrent moves. Returns the meta group while it has yet to
 * elect a leader.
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
  const waitsFor = (shard: GroupChecker, other: GroupChecker): boolean =>
    isPendingChild(other, shard) || copies.membersOf(shard).some((node) => lacksStateUntil(node, shard, other));
  const hasStoppedShard = unavailable.some(({ group }) => deps.nodes.every((node) => !hasState(node, group)));
  const waiting = shards.filter(
    (shard) =>
      unavailable.some((other) => waitsFor(shard, other)) ||
      (hasStoppedShard && copies.membersOf(shard).some(retainsAllKeys)),
  );
  // The controller takes a shard with a leader for one that can move.
  const stalled = unavailable.filter((shard) => shard.leader !== undefined);
  if (waiting.length + stalled.length >= CONCURRENT_MOVES_MAX) return [];
  return shards
    .filter((shard) => !waiting.includes(shard) && copies.membersOf(shard).some((node) => dead.includes(node)))
    .map(({ group }) => group);
}

/** A shard keeps its members until each of its children has committed an entry (ts/multiraft/shards/splits.ts). */
function isPendingChild({ origin, committed }: GroupChecker, parent: GroupChecker): boolean {
  return origin?.parent === parent.group && committed.length === origin.index;
}

/**
 * Returns whether the node has no state of `shard`, and gets none before the shard `unavailable` returns. Either its
 * rebuild needs that shard, or its replica of that shard may still apply a split (docs/internals/replica-safety.md).
 */
function lacksStateUntil(node: SimulatedNode, shard: GroupChecker, unavailable: GroupChecker): boolean {
  const appliedIndexOf = ({ group }: GroupChecker) => node.multiRaft?.find(group)?.appliedIndex;
  const applied = appliedIndexOf(unavailable);
  if (applied === undefined || (appliedIndexOf(shard) ?? 0) > 0) return false;
  return node.storeCondition.isDamageKnown || applied < (shard.origin?.index ?? 0);
}

function hasState({ multiRaft }: SimulatedNode, group: number): boolean {
  return (multiRaft?.find(group)?.appliedIndex ?? 0) > 0;
}

/**
 * Returns whether the node has replayed the first split after its join, and so has an outdated copy of all keys. It
 * keeps that copy, and creates no replica, while a shard has no running replica (docs/explanation/limitations.md).
 */
function retainsAllKeys({ multiRaft, storage }: SimulatedNode): boolean {
  if (multiRaft == null || multiRaft.find(FIRST_SHARD) !== undefined) return false;
  const range = storage?.stateMachine.keyRange(FIRST_SHARD);
  return range?.start.length === 0 && range.end.length === 0;
}

function mayReceiveReplicas(node: SimulatedNode, leader: SimulatedNode): boolean {
  const { id, running, hasLostLog, wiped, labels } = node;
  const conf = leader.multiRaft?.membership.conf;
  if (conf === undefined || !conf.members.has(id) || isDecommissioning(conf, id)) return false;
  // A disk that has failed recently counts as unhealthy for longer than a run lasts.
  const isHealthy = node === leader || leader.raft?.healthOf(id) === 'healthy';
  return running && !hasLostLog && !wiped && labels.vote !== 'never' && isHealthy;
}
