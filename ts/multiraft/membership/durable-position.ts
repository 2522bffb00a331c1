// Detects a rollback to a copy of a *running* node, such as a snapshot of its volume or virtual machine. Such a copy
// knows the node's latest incarnation, so incarnations.ts cannot detect it.
//
// Each ping of a node carries a *durable position*: an entry that is both committed and on its disk, in the replica
// that it wrote to last. Peers keep the latest position in memory, and return it in their next hello. A node that lacks
// this entry stops for good (rollback.ts). One position is enough, because a rollback always loses the latest write.
// The rollback goes undetected if those peers have restarted, if the copy predates that replica, or if it lacks only
// what was written after the last ping.
//
// SAFETY: an intact node is never taken for a copy.
// Claim:   a replica's log ends before a position that it has reported only if the replica has lost data.
// Why:     the entry was durable, a committed entry is never truncated, and a snapshot only moves the log forward. A
//          replica that is removed and added again has a new id.
// Tested:  test/unit/kv/log-loss.test.ts

import type { DurablePosition, PeerHello } from '../../proto/peer-hello.js';
import type { Replica } from '../replica.js';

export function durablePositionOf({ groupId, replicaId, commitIndex, durableIndex }: Replica): DurablePosition {
  return { group: groupId, replica: replicaId, index: Math.min(commitIndex, durableIndex) };
}

/**
 * Returns a message if this node lacks the entry at the position that a peer's hello returns to it.
 * @param find - Returns this node's replica of a group.
 */
export function findLostPosition(
  { node, knownDurablePosition: position }: PeerHello,
  find: (group: number) => Replica | undefined,
): string | undefined {
  if (position === undefined) return undefined;
  const { group, index } = position;
  const replica = find(group);
  if (replica?.replicaId !== position.replica || replica.lastIndex >= index) return undefined;
  return `it had told node ${node} that entry ${index} of group ${group} was on its disk, so the data directory is an older copy, or the disk has lost synced writes`;
}
