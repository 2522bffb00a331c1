/** The offset of the header byte whose highest bit is the system flag. See docs/snapshot-format.md. */
const SYSTEM_AT = 127;

/** Returns whether the snapshot with this header holds system keys instead of client keys. */
export function isOfCluster(begin: Uint8Array): boolean {
  return (begin[SYSTEM_AT] ?? 0) >= 0x80;
}
