// Bulk operations for the adapters. They accept any number of keys in any shards, and are not atomic.
import { EraftError } from '../base/errors.js';
import type { Bytes, KeyValue, ScanOptions } from '../client/key-value.js';

/**
 * The number of calls that are issued together and so share a batch. This many fit in a client's queue even with the
 * largest values.
 */
const CALLS_AT_ONCE = 48;
/** The limit for one deleteRange call, which delays the shard's other writes while it runs. */
const KEYS_OF_A_DELETION = 10_000;

export async function readEach<T, R>(items: readonly T[], read: (item: T) => Promise<R>): Promise<R[]> {
  const results: R[] = [];
  for (let at = 0; at < items.length; at += CALLS_AT_ONCE)
    results.push(...(await Promise.all(items.slice(at, at + CALLS_AT_ONCE).map(read))));
  return results;
}

export async function writeEach<T, R>(items: readonly T[], write: (item: T) => Promise<R>): Promise<R[]> {
  const results: R[] = [];
  for (let at = 0; at < items.length; at += CALLS_AT_ONCE) {
    const settled = await Promise.allSettled(items.slice(at, at + CALLS_AT_ONCE).map(write));
    const errors = settled.flatMap((one) => (one.status === 'rejected' ? [one.reason] : []));
    for (const one of settled) if (one.status === 'fulfilled') results.push(one.value);
    if (errors.length === 0) continue;
    throw errors.find(({ outcome }) => outcome === 'unknown') ?? (results.length > 0 ? ofPart(errors[0]) : errors[0]);
  }
  return results;
}

/** Turns a `not-applied` error into an `unknown` one, for an operation of which other parts were applied. */
function ofPart(cause: unknown): unknown {
  if (!EraftError.is(cause) || cause.outcome !== 'not-applied') return cause;
  return new EraftError('ERAFT_OUTCOME_UNKNOWN', `the operation was only partially applied: ${cause.message}`, { cause });
}

/** Deletes up to `limit` keys of a range, in several calls. Not atomic. */
export async function deleteAll<K, V>(
  kv: KeyValue<K, V>,
  range: ScanOptions,
  limit = Number.POSITIVE_INFINITY,
): Promise<void> {
  for (let done = 0; done < limit; done += KEYS_OF_A_DELETION) {
    const { count } = await kv
      .deleteRange({ gte: '', ...range, limit: Math.min(limit - done, KEYS_OF_A_DELETION) })
      .catch((error) => Promise.reject(done > 0 ? ofPart(error) : error));
    if (count < KEYS_OF_A_DELETION) return;
  }
}

/**
 * Puts a value with a TTL in the form that other libraries use: it may be fractional, and undefined, 0 and Infinity
 * mean no expiry.
 */
export function putFor<K, V>(kv: KeyValue<K, V>, key: Bytes, value: Bytes, ms: number | undefined): Promise<unknown> {
  return kv.put(key, value, !ms || ms > Number.MAX_SAFE_INTEGER ? {} : { ttlMs: Math.max(1, Math.ceil(ms)) });
}
