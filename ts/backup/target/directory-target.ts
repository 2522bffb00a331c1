// The backup target for a directory. An object is written under a temporary name, and renamed once it is durable.

import { randomUUID } from 'node:crypto';
import type { Dir } from 'node:fs';
import { type FileHandle, mkdir, open, opendir, rename, rm, stat, statfs } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { types } from 'node:util';
import { EraftError } from '../../base/errors.js';
import { formatBytes } from '../../base/format.js';
import { GiB, KiB, MiB } from '../../base/limits.js';
import { unixMs } from '../../base/timers.js';
import { FILE_CALLS_MAX, limitFileCall } from './file-call-limit.js';
import { sortListing } from './sorted-listing.js';
import {
  type BackupTarget,
  missingObjectError,
  type NameRange,
  namesWithPrefix,
  type StoredObject,
  throwIfAborted,
} from './target.js';

const PARTIAL_PREFIX = '.eraft-partial.';
/** A partial file that has not been written for this long is abandoned. */
const ABANDONED_AFTER_MS = 15 * 60_000;
/** Small flushes keep the WAL's fsync from waiting behind a whole backup, if both share a disk. */
const SYNC_INTERVAL_BYTES = 8 * MiB;
const OBJECTS_PER_PAGE = 64;
const NAMES_PER_READ = 512;
const BYTES_PER_READ = 64 * KiB;

/**
 * The space that backups leave free. It exceeds the reserve of a node on the same disk, whose writes must continue.
 * That reserve is at most a quarter of the disk, and at most 2 GiB plus 1 % (docs/internals/disk-space.md).
 */
function defaultReserveBytes(totalBytes: number): number {
  return Math.max(Math.min(0.3 * totalBytes, 3 * GiB + totalBytes / 100), 256 * MiB);
}

/** Stores each object as a file that only its owner can read. The first `put` creates the directory. */
export class DirectoryTarget implements BackupTarget {
  readonly location: string;
  readonly #reserveBytes: (totalBytes: number) => number;

  constructor(absolutePath: string, reserveBytes = defaultReserveBytes) {
    this.location = absolutePath;
    this.#reserveBytes = reserveBytes;
  }

  async put(
    name: string,
    bytes: AsyncIterable<Uint8Array> | Iterable<Uint8Array>,
    signal?: AbortSignal,
  ): Promise<void> {
    const partialPath = join(this.location, PARTIAL_PREFIX + randomUUID());
    try {
      await this.#call(() => this.#createDirectory());
      const file = await this.#call(() => open(partialPath, 'wx', 0o600));
      await this.#write(file, bytes, signal).finally(() => this.#call(() => file.close()));
      await this.#call(async () => {
        throwIfAborted(signal);
        await rename(partialPath, join(this.location, name));
        await syncDirectory(this.location);
      });
    } catch (error) {
      await this.#call(() => rm(partialPath, { force: true })).catch(() => {}); // discardAbandonedUploads tries again
      throw toFileError(`write to ${this.location}`, error);
    }
  }

  async *get(name: string, signal?: AbortSignal): AsyncGenerator<Uint8Array> {
    try {
      const file = await this.#call(() => open(join(this.location, name)));
      yield* this.#readAndClose(file, () => readChunk(file), signal);
    } catch (error) {
      throw codeOf(error) === 'ENOENT' ? missingObjectError(this.location, name) : toFileError(`read ${name}`, error);
    }
  }

  async *list(range: NameRange, signal?: AbortSignal): AsyncGenerator<(StoredObject & { modifiedMs: number })[]> {
    try {
      for await (const names of sortListing(() => this.#readNames(signal), range)) {
        for (let start = 0; start < names.length; start += OBJECTS_PER_PAGE) {
          throwIfAborted(signal);
          yield await this.#statEach(names.slice(start, start + OBJECTS_PER_PAGE));
        }
        if (names.length === 0) yield []; // shows that a long listing has not stalled
      }
    } catch (error) {
      throw toFileError(`list ${this.location}`, error);
    }
  }

  async delete(name: string, signal?: AbortSignal): Promise<void> {
    try {
      await this.#call(() => {
        throwIfAborted(signal);
        return rm(join(this.location, name), { force: true });
      });
    } catch (error) {
      throw toFileError(`delete from ${this.location}`, error);
    }
  }

  async discardAbandonedUploads(signal?: AbortSignal): Promise<void> {
    for await (const page of this.list(namesWithPrefix(PARTIAL_PREFIX), signal))
      for (const { name, modifiedMs } of page)
        if (unixMs() - modifiedMs > ABANDONED_AFTER_MS) await this.delete(name, signal);
  }

  /** Every access to the file system goes through this method. Nested calls would deadlock. */
  #call<T>(call: () => Promise<T>): Promise<T> {
    return limitFileCall(this.location, call);
  }

  async #statEach(names: readonly { name: string }[]): Promise<(StoredObject & { modifiedMs: number })[]> {
    const objects = [];
    for (let start = 0; start < names.length; start += FILE_CALLS_MAX) {
      const found = names.slice(start, start + FILE_CALLS_MAX).map(async ({ name }) => {
        const stats = await this.#call(() => stat(join(this.location, name))).catch(ignoreMissing);
        return stats?.isFile() ? [{ name, bytes: stats.size, modifiedMs: stats.mtimeMs }] : [];
      });
      objects.push(...(await Promise.all(found)).flat());
    }
    return objects;
  }

  async *#readNames(signal?: AbortSignal): AsyncGenerator<{ name: string }[]> {
    const directory = await this.#call(() => opendir(this.location, { bufferSize: NAMES_PER_READ })).catch(
      ignoreMissing,
    );
    if (directory !== undefined) yield* this.#readAndClose(directory, () => readPage(directory), signal);
  }

  /** Yields the results of `read` until one is empty. */
  async *#readAndClose<T extends ArrayLike<unknown>>(
    handle: FileHandle | Dir,
    read: () => Promise<T>,
    signal?: AbortSignal,
  ): AsyncGenerator<T> {
    try {
      for (let part = await this.#call(read); part.length > 0; part = await this.#call(read)) {
        throwIfAborted(signal);
        yield part;
      }
    } finally {
      await this.#call(() => handle.close());
    }
  }

  async #createDirectory(): Promise<void> {
    const firstCreated = await mkdir(this.location, { recursive: true, mode: 0o700 });
    if (firstCreated === undefined) return;
    for (let path = this.location; path.length >= firstCreated.length; path = dirname(path))
      await syncDirectory(dirname(path));
  }

  async #write(
    file: FileHandle,
    bytes: AsyncIterable<Uint8Array> | Iterable<Uint8Array>,
    signal?: AbortSignal,
  ): Promise<void> {
    await this.#requireSpace(SYNC_INTERVAL_BYTES);
    let unsyncedBytes = 0;
    for await (const chunk of bytes) {
      throwIfAborted(signal);
      if (unsyncedBytes + chunk.length > SYNC_INTERVAL_BYTES) {
        await this.#call(() => file.datasync());
        await this.#requireSpace(Math.max(chunk.length, SYNC_INTERVAL_BYTES));
        unsyncedBytes = 0;
      }
      await this.#call(() => file.appendFile(chunk));
      unsyncedBytes += chunk.length;
    }
    await this.#call(() => file.sync());
  }

  async #requireSpace(bytes: number): Promise<void> {
    const { bavail, blocks, bsize } = await this.#call(() => statfs(this.location));
    const reserveBytes = this.#reserveBytes(blocks * bsize);
    // Some network file systems report no size.
    if (blocks === 0 || bavail * bsize - bytes >= reserveBytes) return;
    throw new EraftError(
      'ERAFT_DISK_FULL',
      `cannot write to ${this.location}: ${formatBytes(bavail * bsize)} are free, and backups leave ${formatBytes(reserveBytes)} for other files. Add space or shorten the retention.`,
    );
  }
}

async function readChunk(file: FileHandle): Promise<Uint8Array> {
  const { buffer, bytesRead } = await file.read({ buffer: Buffer.alloc(BYTES_PER_READ) });
  return buffer.subarray(0, bytesRead);
}

async function readPage(directory: Dir): Promise<{ name: string }[]> {
  const page = [];
  while (page.length < NAMES_PER_READ) {
    const entry = await directory.read();
    if (entry === null) break;
    page.push(entry);
  }
  return page;
}

async function syncDirectory(path: string): Promise<void> {
  const directory = await open(path, 'r');
  await directory.sync().finally(() => directory.close());
}

function codeOf(error: unknown): string | undefined {
  return (error as NodeJS.ErrnoException | undefined)?.code;
}

function ignoreMissing(error: unknown): undefined {
  if (codeOf(error) !== 'ENOENT') throw error;
  return undefined;
}

/** Converts the failure of a system call to an `EraftError`, and returns any other error unchanged. */
export function toFileError(action: string, error: unknown): unknown {
  if (!(types.isNativeError(error) && 'syscall' in error)) return error;
  const isFull = codeOf(error) === 'ENOSPC' || codeOf(error) === 'EDQUOT';
  return new EraftError(isFull ? 'ERAFT_DISK_FULL' : 'ERAFT_IO', `cannot ${action}: ${error.message}`, {
    cause: error,
  });
}
