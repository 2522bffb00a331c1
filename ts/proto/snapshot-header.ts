/** The offset of the header byte whose highest bit is the system flag. See docs/internals/snapshot-format.md. */
const SYSTEM_FLAG_OFFSET = 127;

/** Returns whether the snapshot file with this header holds system keys instead of client keys. */
export function holdsSystemKeys(header: Uint8Array): boolean {
  return (header[SYSTEM_FLAG_OFFSET] ?? 0) >= 0x80;
}
