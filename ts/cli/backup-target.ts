// Where a backup is written: to a file that appears when it is whole, or as it comes to a device, a pipe or standard output.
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

/** @throws EraftError ERAFT_IO when it cannot be written to; whatever `bytes` throws */
export type WriteTo = (bytes: Bytes) => Promise<void>;

export type Target =
  | { readonly kind: 'stream'; readonly name: string; readonly write: WriteTo }
  | { readonly kind: 'file'; readonly path: string; readonly part: string; readonly write: WriteTo };

const STANDARD_OUTPUT = ['-', '/dev/stdout', '/dev/fd/1', '/proc/self/fd/1'];

/** @throws UsageError for a folder, or a file that exists, without `force` */
export function targetOf(given: string, force: boolean, { stdout }: Io): Target {
  if (STANDARD_OUTPUT.includes(given)) {
    const output = new Writable({ write: (chunk, _encoding, done) => void stdout.write(chunk, done) });
    return { kind: 'stream', name: 'standard output', write: (bytes) => copy(bytes, output, 'standard output') };
  }
  const path = behindLinks(resolve(given));
  const found = statsOf(path);
  if (found?.isDirectory()) {
    throw new UsageError(`${path} is a folder`, 'a backup is one file', `name a file in it: ${path}/all.snap`);
  }
  if (found !== undefined && (!found.isFile() || /^\/(dev(?!\/shm\/)|proc)\//.test(path))) {
    return { kind: 'stream', name: path, write: (bytes) => copy(bytes, createWriteStream(path), path) };
  }
  if (found !== undefined && !force) {
    throw new UsageError(
      `${path} exists`,
      'a backup does not replace a file unless told to',
      'choose another name, or add --force',
    );
  }
  const part = `${path}.part`;
  const options = { flags: 'w', mode: 0o600, flush: true };
  return { kind: 'file', path, part, write: (bytes) => copy(bytes, createWriteStream(part, options), part) };
}

/** Gives the file its name, and makes that last. */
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

/** As Linux does. */
const LINKS_MAX = 40;

/** The file that a name stands for: links are followed, also to a file that does not exist yet. */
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
