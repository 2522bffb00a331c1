// The types of collections, and their numbers in the protocol (native/redis/src/value_type.rs).

/** The type of a Redis collection, as the `TYPE` command names it. `zset` is a sorted set. */
export type CollectionType = 'hash' | 'list' | 'set' | 'zset' | 'stream';

/** In the order of their type numbers, which start at 1. */
export const COLLECTION_TYPES: readonly CollectionType[] = ['hash', 'list', 'set', 'zset', 'stream'];

const TYPE_MASK = 0b111;

/** Decodes the type number in the lowest bits. Zero means a string, for which the result is undefined. */
export function collectionTypeOf(bits: number): CollectionType | undefined {
  const typeNumber = bits & TYPE_MASK;
  return typeNumber === 0 ? undefined : COLLECTION_TYPES[typeNumber - 1];
}

export function isCollectionType(name: unknown): name is CollectionType {
  return COLLECTION_TYPES.includes(name as CollectionType);
}
