import type { ReplicaId } from '../raft/messages.js';

const NODE_ID_RANGE = 2 ** 32;

/**
 * Returns the node id of a replica, which is the lower 32 bits of the replica id. The upper bits are an ordinal that
 * increases with each replica added to the group. A node that leaves a group and rejoins it therefore gets a new
 * replica id, to which no earlier vote or acknowledgement applies.
 */
export function nodeOf(replica: ReplicaId): number {
  return replica % NODE_ID_RANGE;
}

/** @param ordinal - Zero for the initial members of a group. Unique within the group for every later member. */
export function makeReplicaId(node: number, ordinal: number): ReplicaId {
  return ordinal * NODE_ID_RANGE + node;
}

/** Returns the ordinal in the upper bits of a replica id. */
export function ordinalOf(replica: ReplicaId): number {
  return Math.floor(replica / NODE_ID_RANGE);
}
