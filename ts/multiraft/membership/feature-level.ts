// The feature level is stored in the Raft configuration, and rises once every node runs software that supports the
// higher level.
import { type Build, type FeatureLevel, highestLevel } from '../../base/feature-level.js';
import type { GroupConf } from '../../proto/group-conf.js';
import type { ReplicaId } from '../../raft/messages.js';

// SAFETY: the feature level rises while nodes are being upgraded or downgraded.
// Claim:   a level's features never reach a version that does not support them.
// Why:     a leader raises the level only while every member is connected and has announced support for it. The raise
//          is a configuration entry, so it cannot overlap a membership change. A node that joins later, or returns with
//          an older version, is checked against the level when it opens its data directory (ts/kv/data-dir.ts), when
//          it asks to join (ts/multiraft/membership/changes.ts), in the handshake (ts/transport/handshake.ts), and when
//          it receives the entry (ts/multiraft/log/inbound-appends.ts). Once the entry commits, connections to older
//          versions are closed (ts/multiraft/membership/admission.ts).
// Assumes: a leader uses a level's features only after the entry has committed, so they follow that entry in every log.
// Tested:  test/sim/kv/upgrades.test.ts
/**
 * Returns the highest level that this leader and all members support, but never less than the current level.
 *
 * @param levels - The levels that this node's software supports, in ascending order.
 * @param levelMaxOf - Returns the highest level that a member supports, or undefined if it is disconnected.
 */
export function nextFeatureLevel(
  { level, members }: GroupConf,
  levels: Build['levels'],
  levelMaxOf: (id: ReplicaId) => number | undefined,
): FeatureLevel {
  if (highestLevel(levels).number <= level.number) return level;
  // A disconnected member may support no more than the current level.
  const supportedByAll = Math.min(...[...members.keys()].map((id) => levelMaxOf(id) ?? level.number));
  return levels.findLast(({ number }) => number <= supportedByAll && number > level.number) ?? level;
}
