// Derives a connection limit from the process's limit on open files.
import { readFileSync } from 'node:fs';

/**
 * The fraction of file descriptors reserved for the WAL, the store, snapshots, peer connections and the rest of the
 * process.
 */
const RESERVED_FRACTION = 0.25;

/**
 * Returns the connection limit `requested`, capped so that client connections use at most three quarters of the
 * process's file descriptors. The rest is reserved because a node fails if it cannot open a storage file. On systems
 * without /proc, `requested` is returned unchanged.
 *
 * @param listenerCount - The number of listening ports that share the client descriptors equally.
 */
export function clampToDescriptorLimit(requested: number, listenerCount = 1): number {
  let limits: string;
  try {
    limits = readFileSync('/proc/self/limits', 'latin1');
  } catch {
    return requested;
  }
  // If the limit is 'unlimited', the pattern does not match.
  const openFilesMax = Number(/^Max open files\s+(\d+)/m.exec(limits)?.[1] ?? Number.POSITIVE_INFINITY);
  return Math.min(requested, Math.max(1, Math.floor((openFilesMax * (1 - RESERVED_FRACTION)) / listenerCount)));
}
