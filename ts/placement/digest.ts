import { createHash } from 'node:crypto';
import { DIGEST_BUCKETS, type ShardDescriptor } from '../proto/control-messages.js';

const HASH_BYTES = 6;
const MODULUS = 2 ** (8 * HASH_BYTES);

/**
 * Checksums over all shard descriptors. Nodes compare them periodically to find descriptors that one of them has missed
 * (anti-entropy). Each checksum is a sum of hashes, so it is updated incrementally when a descriptor changes.
 */
export class DescriptorDigest {
  /** The sum over all shards. */
  total = 0;
  /** The sum over the shards in each bucket. On a mismatch, anti-entropy resends every descriptor in the bucket. */
  readonly buckets: number[] = new Array<number>(DIGEST_BUCKETS).fill(0);
  readonly #hashes = new Map<number, number>();

  static bucketOf(group: number): number {
    return group % DIGEST_BUCKETS;
  }

  /**
   * Updates the sums with a descriptor. Returns whether its hash changed. The hash omits the size, which changes often,
   * and covers the members through `confIndex`, the log index of their configuration.
   */
  update({ group, end, system, term, leader, hasSteppedDown, confIndex }: ShardDescriptor): boolean {
    // The start key never changes.
    const text = JSON.stringify([group, end, system, term, leader, hasSteppedDown, confIndex]);
    const hash = createHash('sha256').update(text).digest().readUIntBE(0, HASH_BYTES);
    // Adding MODULUS keeps the difference positive.
    const delta = MODULUS + hash - (this.#hashes.get(group) ?? 0);
    if (delta === MODULUS) return false;
    this.#hashes.set(group, hash);
    const bucket = DescriptorDigest.bucketOf(group);
    this.buckets[bucket] = ((this.buckets[bucket] ?? 0) + delta) % MODULUS;
    this.total = (this.total + delta) % MODULUS;
    return true;
  }
}
