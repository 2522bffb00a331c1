// The types of collections, and their numbers in the protocol (native/redis/src/value_type.rs).

/** The type of a Redis collection, as the `TYPE` command names it. `zset` is a sorted set. */
export type CollectionType = 'hash' | 'list' | 'set' | 'zset' | 'stream';

export const COLLECTION_TYPES: readonly CollectionType[] = ['hash', 'list', 'set', 'zset', 'stream'];

/** Decodes the lowest three bits. Returns undefined for a string. */
export function collectionTypeOf(bits: number): CollectionType | undefined {
  return (bits & 7) === 0 ? undefined : COLLECTION_TYPES[(bits & 7) - 1];
}

export function isCollectionType(name: unknown): name is CollectionType {
  return COLLECTION_TYPES.includes(name as CollectionType);
}
