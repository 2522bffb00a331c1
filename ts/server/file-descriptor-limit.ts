// Derives a connection limit from the process's limit on open files.
import { readFileSync } from 'node:fs';

/**
 * The fraction of file descriptors reserved for the WAL, the store, snapshots, peer connections and the rest of the
 * process.
 */
const RESERVED_FRACTION = 0.25;

/**
 * Returns `requested`, capped so that client connections use at most three quarters of the process's file descriptors.
 * A node fails if it cannot open its next file. On systems without /proc, the limit is assumed to be high enough.
 *
 * @param listenerCount - The number of listeners that share the descriptors equally.
 */
export function clampToDescriptorLimit(requested: number, listenerCount = 1): number {
  let limits: string;
  try {
    limits = readFileSync('/proc/self/limits', 'latin1');
  } catch {
    return requested;
  }
  // 'unlimited' does not match
  const openFilesMax = Number(/^Max open files\s+(\d+)/m.exec(limits)?.[1] ?? Number.POSITIVE_INFINITY);
  return Math.min(requested, Math.max(1, Math.floor((openFilesMax * (1 - RESERVED_FRACTION)) / listenerCount)));
}
