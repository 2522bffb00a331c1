// Calls of any size, over any number of shards.
import type { Bytes, KeyValue, ScanOptions } from '../client/key-value.js';

/** Calls of one turn travel together; so many fit the queue of a client unless values are very large. */
const CALLS_AT_ONCE = 256;
/** Others wait while a deletion walks its keys. */
const KEYS_OF_A_DELETION = 10_000;

export async function each<T, R>(items: readonly T[], call: (item: T) => Promise<R>): Promise<R[]> {
  const results: R[] = [];
  for (let at = 0; at < items.length; at += CALLS_AT_ONCE)
    results.push(...(await Promise.all(items.slice(at, at + CALLS_AT_ONCE).map(call))));
  return results;
}

/** Not atomic. */
export async function deleteAll<K, V>(
  kv: KeyValue<K, V>,
  range: ScanOptions,
  limit = Number.POSITIVE_INFINITY,
): Promise<void> {
  for (let left = limit; left > 0; left -= KEYS_OF_A_DELETION) {
    const { count } = await kv.deleteRange({ gte: '', ...range, limit: Math.min(left, KEYS_OF_A_DELETION) });
    if (count < KEYS_OF_A_DELETION) return;
  }
}

/** A time to live as libraries give it: absent, 0 and Infinity mean for ever, and it may have a fraction. */
export function putFor<K, V>(kv: KeyValue<K, V>, key: Bytes, value: Bytes, ms: number | undefined): Promise<unknown> {
  return kv.put(key, value, !ms || ms > Number.MAX_SAFE_INTEGER ? {} : { ttlMs: Math.max(1, Math.ceil(ms)) });
}
