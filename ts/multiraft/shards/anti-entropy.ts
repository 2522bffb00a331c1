// Each node caches a *descriptor* (key range, members and leader) of every shard in its *shard map*. Leaders broadcast
// changed descriptors, and the exchange in this file makes up for lost broadcasts. Descriptors are divided into
// buckets, each with its own digest (hash).
import type { ShardMapCache } from '../../placement/shard-map-cache.js';
import type { ControlMessageSender } from '../peers/control-messages.js';

/** How often the digest of the whole shard map is sent to each peer. */
const DIGEST_INTERVAL_MS = 1_000;

export interface AntiEntropyOptions {
  /**
   * The id of the meta group, the Raft group of which every node is a member. Digests belong to no shard, but every
   * message must name a group, so they name this one.
   */
  readonly metaGroupId: number;
  readonly shardMap: ShardMapCache;
  /** Sends messages to other nodes outside the Raft protocol. They may be lost. */
  readonly controlMessages: ControlMessageSender;
  readonly connectedPeers: () => readonly number[];
}

// SAFETY: a node misses a descriptor broadcast, because a queue was full, or it was disconnected or not yet started.
// Claim:   soon after the last change, all connected nodes have the same shard map.
// Why:     each node periodically sends a digest of its shard map to its peers. A peer with a different digest replies
//          with per-bucket digests, and receives the descriptors of the buckets that differ. Both nodes merge
//          descriptors by the same rule (ts/placement/merge-descriptors.ts), so they converge.
// Assumes: a shard's leader has its current descriptor, and takes part in this exchange.
// Tested:  test/scenarios/shards/anti-entropy.test.ts, test/placement/shard-map-cache.test.ts
/** Finds and repairs differences between the shard maps of nodes. */
export class AntiEntropy {
  readonly #options: AntiEntropyOptions;
  #lastSentAt = 0;

  constructor(options: AntiEntropyOptions) {
    this.#options = options;
  }

  /**
   * Sends the digest of the whole shard map to all peers, if it is due. A node that knows only the meta group sends
   * nothing: either there are no other shards yet, or a peer that knows of them starts the exchange.
   */
  tick(now: number): void {
    if (now - this.#lastSentAt < DIGEST_INTERVAL_MS) return;
    this.#lastSentAt = now;
    const { connectedPeers, shardMap } = this.#options;
    if (shardMap.groupCount > 1) for (const node of connectedPeers()) this.#sendDigest(node, [shardMap.digest.total]);
  }

  /**
   * Sends per-bucket digests to a newly connected peer, so that the peer at once returns the descriptors that this node
   * has missed.
   */
  onConnected(node: number): void {
    const { shardMap } = this.#options;
    if (shardMap.groupCount > 1) this.#sendDigest(node, shardMap.digest.buckets);
  }

  /**
   * Handles a peer's `digests`. If there is one per bucket, replies with the descriptors of the buckets that differ. If
   * there is a single digest of the whole shard map and it differs, replies with per-bucket digests.
   */
  onDigest(from: number, digests: readonly number[]): void {
    const { shardMap, controlMessages } = this.#options;
    const { total, buckets } = shardMap.digest;
    if (digests.length > 1)
      for (const descriptor of shardMap.descriptorsDifferingFrom(digests))
        controlMessages.send(from, { type: 'descriptor', ...descriptor });
    else if (digests[0] !== total) this.#sendDigest(from, buckets);
  }

  #sendDigest(node: number, digests: readonly number[]): void {
    this.#options.controlMessages.send(node, { type: 'digest', group: this.#options.metaGroupId, sums: digests });
  }
}
