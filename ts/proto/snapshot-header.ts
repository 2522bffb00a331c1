/** The offset of the header's `system` field. See docs/internals/snapshot-format.md. */
const SYSTEM_OFFSET = 145;

/** Returns whether the snapshot file with this header holds system keys instead of client keys. */
export function holdsSystemKeys(header: Uint8Array): boolean {
  return header[SYSTEM_OFFSET] === 1;
}
