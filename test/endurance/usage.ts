// Reads how much memory and how many file descriptors a process uses, and how much disk space a directory uses.
import assert from 'node:assert/strict';
import { type BigIntStats, lstatSync, readdirSync, readFileSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { KiB, LIMITS, MiB } from '../../ts/base/limits.js';

/** The unit of st_blocks, regardless of the file system's block size. */
const BLOCK_BYTES = 512;
/** Smaller files are always counted, because the check of disk usage would not notice if they accumulated. */
const RECENT_FILE_BYTES_MIN = MiB;
/**
 * The change logs hold up to two retention periods of writes, so under this workload nearly all large SST and blob
 * files are deleted by this age. Older ones are counted, because a leaked iterator may be pinning them.
 */
const RECENT_FILE_AGE_MS_MAX = 2 * LIMITS.changeLogRetentionMs;

/**
 * Returns the resident memory of a process, without mapped files such as program code. The kernel can evict those at
 * any time, which would hide a leak. Throws if the process has exited.
 */
export function privateBytesOf(pid: number): number {
  const match = /^RssAnon:\s+(\d+) kB$/m.exec(readFileSync(`/proc/${pid}/status`, 'utf8'));
  assert.ok(match, `process ${pid} has exited`);
  return Number(match[1]) * KiB;
}

export interface DescriptorCounts {
  readonly total: number;
  /**
   * The total, minus one for each open SST or blob file that is both large and recent. The number of those files varies
   * by a factor of two with the size of the change logs, which could hide a leak or be mistaken for one.
   */
  readonly withoutRecentFiles: number;
}

/** Counts the open file descriptors of the process that has the RocksDB database in `storeDir` open. */
export function descriptorCountsOf(pid: number, storeDir: string): DescriptorCounts {
  const identityOf = ({ dev, ino }: BigIntStats): string => `${dev}:${ino}`;
  // List the store first. Otherwise, a file that is closed and deleted between the two listings would count as leaked.
  const recentFiles = statEntries(storeDir, /\.(sst|blob)$/).filter(
    ({ size, mtimeMs }) => size >= RECENT_FILE_BYTES_MIN && mtimeMs > Date.now() - RECENT_FILE_AGE_MS_MAX,
  );
  const descriptors = statEntries(`/proc/${pid}/fd`, /^\d+$/);
  const openFiles = new Set(descriptors.map(identityOf));
  const total = descriptors.length;
  return { total, withoutRecentFiles: total - recentFiles.filter((file) => openFiles.has(identityOf(file))).length };
}

/** Follows symbolic links, and omits entries that are removed during the scan. */
function statEntries(dir: string, namePattern: RegExp): BigIntStats[] {
  return readdirSync(dir)
    .filter((name) => namePattern.test(name))
    .flatMap((name) => statSync(join(dir, name), { bigint: true, throwIfNoEntry: false }) ?? []);
}

/** Returns the bytes allocated to all files under `dir`. It tolerates files that are deleted during the scan. */
export function diskBytesOf(dir: string): number {
  return readdirSync(dir, { recursive: true, withFileTypes: true })
    .filter((entry) => entry.isFile())
    .map((file) => lstatSync(join(file.parentPath, file.name), { throwIfNoEntry: false })?.blocks ?? 0)
    .reduce((bytes, blocks) => bytes + blocks * BLOCK_BYTES, 0);
}
