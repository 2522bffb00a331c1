import { jsonBytes } from '../../base/bytes.js';
import { MiB } from '../../base/limits.js';
import type { Atlas } from '../../cluster/atlas.js';
import type { MultiRaft } from '../../host/host.js';
import type { ShardStatus } from '../../proto/status.js';
import type { StateMachine } from '../../storage/index.js';
import type { Pending } from '../pending.js';

/**
 * Limits the shard list, so that the status fits in one frame. In JSON a key byte takes up to six bytes, and a shard's
 * other fields about 200.
 */
const LIST_BYTES_MAX = 2 * MiB;
const shownBytes = (start: Uint8Array): number => 200 + 2 * 6 * start.length;

/** Returns the shards in this node's shard map, and their total number. A very long list is truncated. */
export function shardList(atlas: Atlas): { readonly shards: readonly ShardStatus[]; readonly shardCount: number } {
  const { shards } = atlas.map;
  const listed: ShardStatus[] = [];
  let bytes = 0;
  for (const [i, { start, group }] of shards.entries()) {
    const facts = atlas.find(group);
    bytes += shownBytes(start);
    if (bytes > LIST_BYTES_MAX) break;
    if (facts === undefined) continue;
    const { nodes, learners, leader, bytes: size, origin = null } = facts;
    const end = shards[i + 1]?.start;
    listed.push({
      ...{ id: group, start: jsonBytes(start), end: end === undefined ? null : jsonBytes(end) },
      nodes: [...nodes].sort((a, b) => a - b),
      ...{ learners, leader: leader === 0 ? null : leader, bytes: size, origin },
    });
  }
  return { shards: listed, shardCount: shards.length };
}

export interface ShardsHere {
  readonly shardsHeld: number;
  readonly shardsLed: number;
  readonly shardsBehind: number;
}

/** A replica counts as lagging if it has more unapplied committed entries than this. */
const LAG = 100;

/**
 * Counts the shards that this node holds, leads, and lags behind in. After the first split, the meta group no longer
 * counts as a shard that it holds.
 */
export function shardsHere(host: MultiRaft<Pending>, machine: StateMachine): ShardsHere {
  const first = host.group.id;
  const held = host.groups.filter(
    ({ id, applier }) => applier.applied > 0 && (id !== first || machine.keyRange(id)?.system === false),
  );
  const late = host.groups.filter(({ id, raft, applier }) => {
    return (
      raft.leader === 0 ||
      raft.installing ||
      raft.commit - applier.applied > LAG ||
      (id !== first && applier.applied === 0)
    );
  });
  return {
    shardsHeld: held.length,
    shardsLed: held.filter(({ raft }) => raft.role === 'leader').length,
    shardsBehind: late.length,
  };
}
