import type { Entry } from './key-value.js';

/** Creates an entry. That of a permanent key has no `ttlMs` property. */
export function createEntry<K, V>(key: K, value: V, revision: number, ttlMs: number | undefined): Entry<K, V> {
  return ttlMs === undefined ? { key, value, revision } : { key, value, revision, ttlMs };
}
