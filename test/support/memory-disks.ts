// Named in-memory disks with fault injection, for the simulator. A disk holds one node's data directory. It outlives
// the node that opens it, so a simulated node can crash and restart with its data.
import type { DiskFault } from '../../ts/storage/index.js';
import { callNative, loadAddon } from '../../ts/storage/native.js';

/**
 * Copies an in-memory disk to a new one, to simulate copying the data directory of a stopped node.
 *
 * @throws {@link EraftError} `ERAFT_DATA_LOCKED` if the disk is open, or `ERAFT_DATA_MISSING` if it has no data
 *   directory.
 */
export function copyMemoryDisk(from: string, to: string): void {
  callNative(() => loadAddon().Engine.copyMemoryDisk(from, to));
}

/**
 * Returns the encoded list of peers that a node has saved on an in-memory disk, as it would read it after a restart.
 * The list is kept outside the Raft log, and serves to detect a peer whose data directory was replaced by an older
 * copy.
 *
 * @throws {@link EraftError} `ERAFT_DATA_MISSING` if the disk has no data directory.
 */
export function readMemoryDiskMembership(name: string): Uint8Array {
  return callNative(() => loadAddon().Engine.readMemoryDiskMembership(name));
}

/** Returns a checksum of each file on an in-memory disk, by path. Omits RocksDB's files. */
export function readMemoryDiskChecksums(name: string): Readonly<Record<string, number>> {
  return callNative(() => loadAddon().Engine.readMemoryDiskChecksums(name));
}

/** Simulates a power failure of a closed in-memory disk. `seed` selects the unsynced writes that survive. */
export function crashMemoryDisk(name: string, seed: number): void {
  callNative(() => loadAddon().Engine.crashMemoryDisk(name, seed));
}

/** Injects `fault` into the n-th file operation from now. The disk need not be open. */
export function failMemoryDiskOperation(name: string, n: number, fault: DiskFault): void {
  callNative(() => loadAddon().Engine.failMemoryDiskOperation(name, n, fault));
}

/**
 * Limits the WAL to `bytes`, and separately RocksDB's table files to `bytes`, or removes the limit. Writes beyond the
 * limit fail as on a full disk, but RocksDB's own background flushes still succeed. The limit persists across crashes.
 */
export function setMemoryDiskCapacity(name: string, bytes: number | undefined): void {
  callNative(() => loadAddon().Engine.setMemoryDiskCapacity(name, bytes));
}

/**
 * Makes the store's next writes and flushes fail; the arguments say how many of each. The node retries a failed write a
 * few times before it gives up and stops, but does not retry a flush. The counts persist across crashes; pass zeros to
 * clear them.
 */
export function injectStoreFailures(name: string, writes: number, flushes: number): void {
  callNative(() => loadAddon().Engine.injectStoreFailures(name, writes, flushes));
}

/**
 * Overrides `LIMITS.sessionsMax`, the number of client sessions per shard, for stores that are later opened on this
 * disk. All nodes of a cluster must use the same value.
 */
export function setMemoryDiskSessionLimit(name: string, sessions: number): void {
  callNative(() => loadAddon().Engine.setMemoryDiskSessionLimit(name, sessions));
}

/**
 * Simulates bit rot on a closed in-memory disk by flipping a few bits in one WAL frame (a checksummed write), which
 * `seed` selects. A frame is eligible only if later WAL data proves that it was durable; otherwise recovery could
 * mistake the damage for a torn write. Returns a one-line description of the damage, or undefined if no frame is
 * eligible.
 *
 * @throws {@link EraftError} `ERAFT_DATA_LOCKED` if the disk is open.
 */
export function corruptMemoryDisk(name: string, seed: number): string | undefined {
  return callNative(() => loadAddon().Engine.corruptMemoryDisk(name, seed)) ?? undefined;
}

/** When a corrupt file is noticed: when the store is opened, by a compaction, or by any read of keys with a prefix. */
export type StoreDamage = 'manifest' | 'compaction' | { readonly prefix: string };

/** Makes the store on an in-memory disk behave as if a file were corrupt. Undefined undoes that. */
export function injectStoreDamage(name: string, damage: StoreDamage | undefined): void {
  const [place, prefix] = typeof damage === 'object' ? ['keys', damage.prefix] : [damage, ''];
  callNative(() => loadAddon().Engine.injectStoreDamage(name, place, prefix));
}
