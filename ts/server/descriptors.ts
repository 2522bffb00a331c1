// How many connections the operating system leaves room for.
import { readFileSync } from 'node:fs';

/** Kept free for the files of log, store and snapshots, connections of peers, and everything else in the process. */
const RESERVED_SHARE = 0.25;

/**
 * At most `wanted` connections, and no more than three quarters of what the process may have open: a replica that cannot open its
 * next file has failed. Where the limit cannot be read (systems without /proc) it is taken to be high enough.
 *
 * @param ports - so many share them
 */
export function socketsPossible(wanted: number, ports = 1): number {
  let limits: string;
  try {
    limits = readFileSync('/proc/self/limits', 'latin1');
  } catch {
    return wanted;
  }
  const most = Number(/^Max open files\s+(\d+)/m.exec(limits)?.[1] ?? Number.POSITIVE_INFINITY); // 'unlimited' is no number
  return Math.min(wanted, Math.max(1, Math.floor((most * (1 - RESERVED_SHARE)) / ports)));
}
