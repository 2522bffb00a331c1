// Reads how much memory a process uses, and how much disk space a directory uses.
import assert from 'node:assert/strict';
import { lstatSync, readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { KiB } from '../../ts/base/limits.js';

/** The unit of st_blocks, regardless of the file system's block size. */
const BLOCK_BYTES = 512;

/**
 * Returns the resident memory of a process, without mapped files such as program code. The kernel can evict those at
 * any time, which would hide a leak. Throws if the process has exited.
 */
export function privateBytesOf(pid: number): number {
  const match = /^RssAnon:\s+(\d+) kB$/m.exec(readFileSync(`/proc/${pid}/status`, 'utf8'));
  assert.ok(match, `process ${pid} has exited`);
  return Number(match[1]) * KiB;
}

/** Returns the bytes allocated to all files under `dir`. It tolerates files that are deleted during the scan. */
export function diskBytesOf(dir: string): number {
  return readdirSync(dir, { recursive: true, withFileTypes: true })
    .filter((entry) => entry.isFile())
    .map((file) => lstatSync(join(file.parentPath, file.name), { throwIfNoEntry: false })?.blocks ?? 0)
    .reduce((bytes, blocks) => bytes + blocks * BLOCK_BYTES, 0);
}
