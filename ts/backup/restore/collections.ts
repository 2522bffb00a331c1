// Compares and copies the collections of a range restore. Both need bounded memory, whatever a collection's size.
import { createHash } from 'node:crypto';
import { type CollectionWriter, readStoredParts, writePart } from '../../cli/transfer/collection-parts.js';
import type { KeyValue } from '../../client/key-value.js';
import { readAll } from '../../redis/client/elements.js';
import { type CollectionKey, querySource } from '../../redis/client/query.js';

/**
 * Returns a digest of a collection. It is the sum of the elements' digests, because two equal Redis hashes or sets may
 * list their elements in different orders. For a list, each element's digest includes its position.
 */
export async function contentDigest(store: Pick<KeyValue, 'scan'>, source: CollectionKey): Promise<bigint> {
  let sum = 0n;
  let rank = 0;
  for await (const page of readAll(querySource(store, source))) {
    for (const element of page) {
      const hash = createHash('sha256').update(source.collection === 'list' ? `${rank++}` : '');
      for (const word of element) hash.update(`:${Buffer.byteLength(word)}:`).update(word);
      sum += BigInt(`0x${hash.digest('hex')}`);
    }
  }
  return sum;
}

/**
 * Replaces a key that has `revision`, which is 0 if it is absent. Each part is conditional on the state that the
 * previous one left. Returns false as soon as another client has written the key.
 */
export async function copyCollection(
  store: Pick<KeyValue, 'scan'>,
  source: CollectionKey,
  writer: CollectionWriter,
  revision: number,
  ttlMs: () => number | undefined,
): Promise<boolean> {
  // An update without commands only reads the key's WATCH stamp: its revision, followed by its expiry time.
  let stamp = await writer.update(Buffer.from(source.key), []);
  if (stamp?.readBigUInt64LE() !== BigInt(revision)) return false;
  for await (const part of readStoredParts(store, source)) {
    // Every part sets the TTL, because the backup's key may expire before the last one. An expiry changes the stamp.
    stamp = await writePart(writer, { ...part, ttlMs: ttlMs() }, stamp);
    if (stamp === undefined) return false;
  }
  return true;
}
