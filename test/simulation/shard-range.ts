// An independent model of how shard splits determine a Raft group's key range. The first group, the meta group, stores
// the cluster's metadata (the "system keys"), and starts with all client keys too. In a split, the parent keeps the
// lower keys and a new child group receives the others.

/** The keys in `[start, end)`, as hex strings. An empty bound means that the range is unbounded on that side. */
export interface ShardRange {
  readonly start: string;
  readonly end: string;
  /** Whether the group has only the cluster's metadata, and no client keys. */
  readonly system: boolean;
}

export const ALL_KEYS: ShardRange = { start: '', end: '', system: false };

/**
 * Returns the ranges of the parent and the child after a split at `key`, or null if the split has no effect. A split at
 * the empty key is special: it moves all client keys from the meta group to the child.
 */
export function splitRange(
  range: ShardRange,
  key: string,
): { readonly parent: ShardRange; readonly child: ShardRange } | null {
  const { start, end, system } = range;
  if (key === '') {
    const coversAllKeys = start === '' && end === '' && !system;
    return coversAllKeys ? { parent: { ...ALL_KEYS, system: true }, child: ALL_KEYS } : null;
  }
  if (key <= start || (end !== '' && key >= end)) return null;
  return { parent: { ...range, end: key }, child: { ...range, start: key } };
}

/** Returns whether the range contains the client key `key`, which is a hex string. */
export function containsKey({ start, end, system }: ShardRange, key: string): boolean {
  return !system && key >= start && (end === '' || key < end);
}

export function hex(bytes: Uint8Array): string {
  return Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length).toString('hex');
}

export function formatRange({ start, end, system }: ShardRange): string {
  return `${system ? 'system keys' : 'keys'} [${start}, ${end})`;
}
