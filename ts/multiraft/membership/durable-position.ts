// Detects a rollback to a copy of a *running* node, such as a snapshot of its volume or virtual machine. Such a copy
// knows the node's latest incarnation, so incarnations.ts cannot detect it.
//
// Each ping of a node carries a *durable position*: an entry that is both committed and on its disk, in the replica
// that it wrote to last. Peers keep the latest position in memory, and return it in their next hello. A node that lacks
// this entry starts log repair (repair.ts). One position is enough, because a rollback always loses the latest write.
// The rollback goes undetected if those peers have restarted, or if the copy predates that replica.
//
// SAFETY: an intact node is never taken for a copy.
// Claim:   a replica's log ends before a position that it has reported only if the replica has lost data.
// Why:     the entry was durable, a committed entry is never truncated, and a snapshot only moves the log forward. A
//          replica that is removed and added again has a new id. Log repair ends only when the replica has all
//          committed entries, so an old position does not start a second repair.
// Tested:  test/unit/kv/replica-creation.test.ts

import type { DurablePosition } from '../../proto/peer-hello.js';
import type { Replica } from '../replica.js';

export function durablePositionOf({ groupId, replicaId, commitIndex, durableIndex }: Replica): DurablePosition {
  return { group: groupId, replica: replicaId, index: Math.min(commitIndex, durableIndex) };
}

/** Returns whether `replica`, this node's replica of the position's group, has lost the entry at `position`. */
export function hasLostPosition(replica: Replica | undefined, position: DurablePosition): boolean {
  return replica?.replicaId === position.replica && replica.lastIndex < position.index;
}
