// Creates entries, and rejects collections where a call needs a value.
import { type Bytes, copyBytes, type OwnedBytes } from '../base/bytes.js';
import { EraftError } from '../base/errors.js';
import { formatKey } from '../base/format-key.js';
import type { CollectionType, Entry } from './key-value.js';

/** An entry with its stored key and value, which no codec has decoded. */
export type RawEntry = Entry<OwnedBytes, OwnedBytes>;

/** Creates an entry. It has the properties `ttlMs` and `collection` only if they are defined. */
export function createEntry<K, V>(
  key: K,
  value: V,
  revision: number,
  ttlMs: number | undefined,
  collection?: CollectionType,
): Entry<K, V> {
  const entry = ttlMs === undefined ? { key, value, revision } : { key, value, revision, ttlMs };
  return collection === undefined ? entry : { ...entry, collection };
}

/** @throws ERAFT_WRONG_TYPE */
export function assertNoCollection(storedKey: Bytes, collection: CollectionType | undefined): void {
  if (collection === undefined) return;
  const message = `the key ${formatKey(storedKey)} holds a Redis ${collection}, which only Redis commands can read or change`;
  throw new EraftError('ERAFT_WRONG_TYPE', message, { key: copyBytes(storedKey) });
}
