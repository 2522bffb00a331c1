// The JSON form of an entry, in the responses to reads, scans and failed conditions.
import { toJsonBytes } from '../../base/bytes.js';
import type { CollectionType } from '../../client/key-value.js';

/** A key with its current value and revision. `value` is undefined if it was omitted to keep the response small. */
export interface CurrentEntry {
  readonly key: Uint8Array;
  readonly value: Uint8Array | undefined;
  readonly revision: number;
  readonly ttlMs?: number | undefined;
  readonly collection?: CollectionType | undefined;
}

/** Returns an `Entry` of json-schemas.ts. JSON.stringify omits the undefined fields. */
export function jsonEntry({ key, value, revision, ttlMs, collection }: CurrentEntry): object {
  return {
    key: toJsonBytes(key),
    value: value && !collection ? toJsonBytes(value) : undefined,
    collection,
    revision,
    ttlMs,
  };
}
