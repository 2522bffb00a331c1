// An independent model of how splits determine a group's key range.

/** The keys in `[start, end)`, as hex strings. An empty bound means that the range is unbounded on that side. */
export interface Scope {
  readonly start: string;
  readonly end: string;
  /** Whether the group has only system keys, and no client keys. */
  readonly system: boolean;
}

export const EVERYTHING: Scope = { start: '', end: '', system: false };

/**
 * Returns the ranges of the parent and the child after a split at `key`, or null if the split has no effect. The empty
 * key moves all client keys out of the meta group.
 */
export function parted(scope: Scope, key: string): { readonly kept: Scope; readonly off: Scope } | null {
  const { start, end, system } = scope;
  if (key === '') {
    const isWhole = start === '' && end === '' && !system;
    return isWhole ? { kept: { ...EVERYTHING, system: true }, off: EVERYTHING } : null;
  }
  if (key <= start || (end !== '' && key >= end)) return null;
  return { kept: { ...scope, end: key }, off: { ...scope, start: key } };
}

/** Returns whether the range contains the client key `key`, which is a hex string. */
export function covers({ start, end, system }: Scope, key: string): boolean {
  return !system && key >= start && (end === '' || key < end);
}

export function hex(bytes: Uint8Array): string {
  return Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length).toString('hex');
}

export function described({ start, end, system }: Scope): string {
  return `${system ? 'system keys' : 'keys'} [${start}, ${end})`;
}
