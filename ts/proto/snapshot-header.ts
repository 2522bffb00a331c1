/** Its highest bit; docs/snapshot-format.md. */
const SYSTEM_AT = 127;

/** Has the snapshot that begins with these bytes the rows of the cluster, instead of keys? */
export function isOfCluster(begin: Uint8Array): boolean {
  return (begin[SYSTEM_AT] ?? 0) >= 0x80;
}
