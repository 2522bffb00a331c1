import type { Atlas } from '../../cluster/atlas.js';
import type { Words } from '../peers/words.js';

/** How often the digest of the whole shard map is sent to each peer. */
const COMPARE_MS = 1_000;

export interface ComparisonsOptions {
  readonly first: number;
  readonly atlas: Atlas;
  readonly words: Words;
  readonly others: () => readonly number[];
}

// SAFETY: a node misses a descriptor broadcast, because a queue was full, or it was disconnected or not yet started.
// Claim:   soon after the last change, all connected nodes have the same shard map.
// Why:     each node periodically sends a digest of its shard map to its peers. A peer with a different digest replies
//          with per-bucket digests, and receives the descriptors of the buckets that differ. Both nodes merge
//          descriptors by the same rule (ts/cluster/known-facts.ts), so they converge.
// Assumes: a shard's leader has its current descriptor, and takes part in this exchange.
// Tested:  test/scenarios/shards/lost-news.test.ts, test/placement/atlas.test.ts
/** Finds and repairs differences between the shard maps of nodes. */
export class Comparisons {
  readonly #o: ComparisonsOptions;
  #comparedAt = 0;

  constructor(options: ComparisonsOptions) {
    this.#o = options;
  }

  /** Sends nothing if this node knows only one group. If it has missed a split, a peer starts the exchange. */
  look(now: number): void {
    if (now - this.#comparedAt < COMPARE_MS) return;
    this.#comparedAt = now;
    const { others, atlas } = this.#o;
    if (atlas.groups > 1) for (const node of others()) this.#tell(node, [atlas.digest.total]);
  }

  /** Sends per-bucket digests to a newly connected peer, so that it returns the missed descriptors at once. */
  onConnected(node: number): void {
    const { atlas } = this.#o;
    if (atlas.groups > 1) this.#tell(node, atlas.digest.parts);
  }

  /** Handles a peer's digest. `sums` is either one digest of its whole shard map, or one digest per bucket. */
  onWord(from: number, sums: readonly number[]): void {
    const { atlas, words } = this.#o;
    const { total, parts } = atlas.digest;
    if (sums.length > 1) for (const facts of atlas.differing(sums)) words.tell(from, { what: 'shard', ...facts });
    else if (sums[0] !== total) this.#tell(from, parts);
  }

  #tell(node: number, sums: readonly number[]): void {
    this.#o.words.tell(node, { what: 'known', group: this.#o.first, sums });
  }
}
