// Lists one level of the prefix tree, as S3 does with a delimiter. After each batch of keys, the scan jumps to the end
// of the subtree that it has reached, so the cost does not depend on the size of the subtrees.
import type { JsonBytes } from '../base/bytes.js';
import { requestJson } from './api.js';
import { encodeQueryBytes, escapeRawBytes, fromJsonBytes, unescapeKey } from './bytes.js';

const SEPARATORS = new TextEncoder().encode('/:');
const BATCH_KEYS = 100;
/** One call stops at either limit. */
const BATCHES_MAX = 20;
const PREFIXES_MAX = 50;

export interface PrefixPage {
  /** Escaped prefixes, each of which ends with a separator. */
  readonly prefixes: readonly string[];
  /** The lower bound of the next page, as a query parameter. Absent after the last page. */
  readonly next?: string;
}

/** @param from - The `next` of the previous page. */
export async function listPrefixes(parent: string, from = ''): Promise<PrefixPage> {
  const parentBytes = unescapeKey(parent);
  const query = `prefix=${encodeQueryBytes(parentBytes)}&keysOnly=true&limit=${BATCH_KEYS}&timeout=2000`;
  const prefixes = new Set<string>();
  let next = from;
  for (let batch = 0; batch < BATCHES_MAX; batch++) {
    const page = await requestJson<{ entries: { key: JsonBytes }[]; cursor: string | null }>(
      `scan/page?${query}&${next}`,
    );
    for (const entry of page.entries) {
      const key = fromJsonBytes(entry.key);
      const separatorAt = key.findIndex((byte, i) => i >= parentBytes.length && SEPARATORS.includes(byte));
      if (separatorAt < 0) {
        next = `gt=${encodeQueryBytes(key)}`;
        continue;
      }
      const prefix = key.subarray(0, separatorAt + 1);
      prefixes.add(escapeRawBytes(prefix));
      // Incrementing the separator gives the first key after the subtree.
      next = `gte=${encodeQueryBytes(prefix.map((byte, i) => (i === separatorAt ? byte + 1 : byte)))}`;
      if (prefixes.size === PREFIXES_MAX) return { prefixes: [...prefixes], next };
    }
    if (page.cursor === null) return { prefixes: [...prefixes] };
  }
  return { prefixes: [...prefixes], next };
}
