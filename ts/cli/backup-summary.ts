// What `eraft backup`, `eraft restore` and `eraft inspect` conclude from the snapshots in a backup file.
import type { InspectedSnapshot } from '../storage/offline-tools.js';
import { type Io, write } from './io.js';

/**
 * Sums the snapshots of a backup. `count` is the number of shards, and `revision` is the highest of any shard. `count`
 * and `keys` exclude a meta group that holds only metadata (`system`).
 */
export function backupTotals(
  snapshots: readonly InspectedSnapshot[],
): Record<'count' | 'keys' | 'bytes' | 'revision', number> {
  const sum = (select: (snapshot: InspectedSnapshot) => number): number =>
    snapshots.reduce((total, snapshot) => total + select(snapshot), 0);
  const revision = Math.max(...snapshots.map((snapshot) => snapshot.revision));
  const count = snapshots.filter(({ system }) => !system).length;
  return { count, keys: sum(({ keys, system }) => (system ? 0 : keys)), bytes: sum(({ bytes }) => bytes), revision };
}

/** Returns whether the meta group, which holds the users, was copied at another time than the shards. */
export function hasUnconfirmedUsers([first, second]: readonly InspectedSnapshot[]): boolean {
  return first?.system === true && second !== undefined && first.createdAtMs !== second.createdAtMs;
}

export async function warnOfUnconfirmedUsers(snapshots: readonly InspectedSnapshot[], io: Io): Promise<void> {
  if (!hasUnconfirmedUsers(snapshots)) return;
  await write(
    io.stderr,
    'eraft: warning: the meta group had no leader during this backup. The backup has all keys, but its users and idempotency keys may be older or newer than its keys. Restoring the users needs --allow-outdated-users\n',
  );
}
