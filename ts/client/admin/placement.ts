// The public shard types, and their conversion from the wire format and to JSON.

import { type OwnedBytes, toJsonBytes } from '../../base/bytes.js';
import type { WireShardInfo, WireShardLayout } from '../../proto/placement.js';
import type { ShardOrigin } from '../../proto/splitting.js';
import type { ShardStatus } from '../../proto/status.js';

/** A shard: a contiguous range of keys, and the nodes that store it. */
export interface ShardInfo {
  /** The shard's id, which is also the id of its Raft group. */
  readonly id: number;
  /** The first key of the range (inclusive). Empty for the first shard. */
  readonly start: OwnedBytes;
  /** The end of the range (exclusive). `undefined` for the last shard. */
  readonly end: OwnedBytes | undefined;
  /** The ids of the nodes that store the shard, in ascending order. */
  readonly nodes: readonly number[];
  /** The ids of the nodes that are still receiving the shard's data or, in the last step of a move, leaving it. */
  readonly learners: readonly number[];
  /** The id of the node that leads the shard, or `null` if it has no leader. */
  readonly leader: number | null;
  /** The approximate size of one replica on disk, in bytes. */
  readonly bytes: number;
  /** True if an operator has chosen the shard's nodes with `Cluster.move`. `Cluster.release` resets it. */
  readonly pinned: boolean;
  /**
   * The nodes requested with `Cluster.move`. They differ from `nodes` while the shard is moving, or while a target node
   * is unreachable or out of disk space.
   */
  readonly wanted: readonly number[];
  /** The preferred leader requested with `Cluster.lead`, or `null` if there is none. */
  readonly wantedLeader: number | null;
  /** The split that created this shard. `null` if no split did. */
  readonly origin: ShardOrigin | null;
}

/** The shards of a cluster and their placement. Every change creates a new layout with the next number. */
export interface ShardLayout {
  /** The layout's sequence number. Zero if the cluster has never split a shard. */
  readonly number: number;
  /**
   * The shards in key order. In a past layout, as returned by `Cluster.shards({ at })`, `leader` is always
   * `null` and `bytes` is 0.
   */
  readonly shards: readonly ShardInfo[];
}

export function layoutFromWire({ number, shards }: WireShardLayout): ShardLayout {
  return { number, shards: shards.map(shardFromWire) };
}

function shardFromWire(wire: WireShardInfo): ShardInfo {
  const { shard: id, start, end, leader, nodes, learners, bytes, pinned, wanted, wantedLeader = null } = wire;
  return {
    id,
    start: decodeBase64(start),
    end: end === '' ? undefined : decodeBase64(end),
    nodes: [...nodes].sort((a, b) => a - b),
    learners,
    leader: leader ?? null,
    bytes,
    pinned,
    wanted,
    wantedLeader,
    origin: wire.origin ?? null,
  };
}

function decodeBase64(base64: string): OwnedBytes {
  return new Uint8Array(Buffer.from(base64, 'base64'));
}

/** Converts a layout to the JSON that the HTTP API and the CLI print. */
export function layoutJson({ number, shards }: ShardLayout): {
  readonly number: number;
  readonly shards: readonly ShardStatus[];
} {
  const toJson = ({ id, start, end, ...rest }: ShardInfo): ShardStatus => {
    return { id, start: toJsonBytes(start), end: end === undefined ? null : toJsonBytes(end), ...rest };
  };
  return { number, shards: shards.map(toJson) };
}
