// The destination of a backup. A regular file is written under a temporary name and renamed when it is complete. A
// device, a pipe or standard output is streamed to directly.
import {
  closeSync,
  createWriteStream,
  fsyncSync,
  lstatSync,
  openSync,
  readlinkSync,
  realpathSync,
  renameSync,
  rmSync,
  type Stats,
  statSync,
} from 'node:fs';
import { dirname, resolve } from 'node:path';
import { Writable } from 'node:stream';
import { pipeline } from 'node:stream/promises';
import { EraftError } from '../base/errors.js';
import { UsageError } from './exit.js';
import type { Io } from './io.js';

type Bytes = AsyncIterable<Uint8Array>;

/**
 * Writes the backup to its destination.
 *
 * @throws EraftError ERAFT_IO if the destination cannot be written. An error from `bytes` is rethrown unchanged.
 */
export type WriteTo = (bytes: Bytes) => Promise<void>;

export type Target =
  | { readonly kind: 'stream'; readonly name: string; readonly write: WriteTo }
  | { readonly kind: 'file'; readonly path: string; readonly part: string; readonly write: WriteTo };

const STANDARD_OUTPUT = ['-', '/dev/stdout', '/dev/fd/1', '/proc/self/fd/1'];

/** @throws UsageError if the destination is a directory, or an existing file and `force` is false. */
export function targetOf(given: string, force: boolean, { stdout }: Io): Target {
  if (STANDARD_OUTPUT.includes(given)) {
    const output = new Writable({ write: (chunk, _encoding, done) => void stdout.write(chunk, done) });
    return { kind: 'stream', name: 'standard output', write: (bytes) => copy(bytes, output, 'standard output') };
  }
  const path = behindLinks(resolve(given));
  const found = statsOf(path);
  if (found?.isDirectory()) {
    throw new UsageError(`${path} is a directory`, 'a backup is a single file', `specify a file in that directory, such as ${path}/all.snap`);
  }
  if (found !== undefined && (!found.isFile() || /^\/(dev(?!\/shm\/)|proc)\//.test(path))) {
    return { kind: 'stream', name: path, write: (bytes) => copy(bytes, createWriteStream(path), path) };
  }
  if (found !== undefined && !force) {
    throw new UsageError(
      `${path} exists`,
      'a backup does not overwrite an existing file by default',
      'choose another name, or add --force',
    );
  }
  const part = `${path}.part`;
  const options = { flags: 'w', mode: 0o600, flush: true };
  return { kind: 'file', path, part, write: (bytes) => copy(bytes, createWriteStream(part, options), part) };
}

/** Renames the partial file to its final name, and syncs the directory so that the rename is durable. */
export function finish({ part, path }: { readonly part: string; readonly path: string }): void {
  renameSync(part, path);
  const folder = openSync(dirname(path), 'r');
  try {
    fsyncSync(folder);
  } finally {
    closeSync(folder);
  }
}

export function discard({ part }: { readonly part: string }): void {
  rmSync(part, { force: true });
}

async function copy(bytes: Bytes, to: Writable, name: string): Promise<void> {
  let lost: unknown;
  const watched = async function* (): Bytes {
    try {
      yield* bytes;
    } catch (error) {
      lost = error;
      throw error;
    }
  };
  try {
    await pipeline(watched, to);
  } catch (cause) {
    if (lost !== undefined) throw lost;
    throw new EraftError('ERAFT_IO', `cannot write to ${name}: ${(cause as Error).message}`, { cause });
  }
}

/** The same limit as in Linux. */
const LINKS_MAX = 40;

/** Follows symbolic links, including a link to a file that does not exist yet. */
function behindLinks(path: string, hops = 0): string {
  try {
    return realpathSync(path);
  } catch {
    const target = lstatSync(path, { throwIfNoEntry: false })?.isSymbolicLink() ? readlinkSync(path) : undefined;
    return target === undefined || hops > LINKS_MAX ? path : behindLinks(resolve(dirname(path), target), hops + 1);
  }
}

function statsOf(path: string): Stats | undefined {
  return statSync(path, { throwIfNoEntry: false });
}
