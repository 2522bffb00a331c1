// The destination of a backup. A regular file is written under a temporary name and renamed when it is complete. A
// device, a pipe or standard output is streamed to directly.
import { createWriteStream, lstatSync, readlinkSync, realpathSync, statSync } from 'node:fs';
import { dirname, resolve } from 'node:path';
import { Writable } from 'node:stream';
import { pipeline } from 'node:stream/promises';
import { EraftError } from '../../base/errors.js';
import { UsageError } from '../../cli/exit.js';
import type { Io } from '../../cli/io.js';

type ByteStream = AsyncIterable<Uint8Array>;

/**
 * Writes the backup to its destination.
 *
 * @throws EraftError ERAFT_IO if the destination cannot be written. An error from `bytes` is rethrown unchanged.
 */
type BackupWriter = (bytes: ByteStream) => Promise<void>;

export type BackupOutput =
  | { readonly kind: 'stream'; readonly name: string; readonly write: BackupWriter }
  | { readonly kind: 'file'; readonly path: string; readonly partialPath: string; readonly write: BackupWriter };

const STDOUT_PATHS = ['-', '/dev/stdout', '/dev/fd/1', '/proc/self/fd/1'];

/** @throws UsageError if the destination is a terminal, a directory, or an existing file and `force` is false. */
export function resolveBackupOutput(destination: string, force: boolean, { stdout }: Io): BackupOutput {
  if (STDOUT_PATHS.includes(destination)) {
    if (stdout.isTTY === true)
      throw new UsageError(
        'cannot write a backup to a terminal',
        'a backup is binary data',
        'specify a file, or redirect the output',
      );
    const output = new Writable({ write: (chunk, _encoding, done) => void stdout.write(chunk, done) });
    return { kind: 'stream', name: 'standard output', write: (bytes) => copyStream(bytes, output, 'standard output') };
  }
  const path = resolveSymlinks(resolve(destination));
  const stats = statSync(path, { throwIfNoEntry: false });
  if (stats?.isDirectory()) {
    throw new UsageError(
      `${path} is a directory`,
      'a backup is a single file',
      `specify a file in that directory, such as ${path}/all.snap`,
    );
  }
  // A file under /dev or /proc cannot be replaced by a rename. /dev/shm is an ordinary file system.
  if (stats !== undefined && (!stats.isFile() || /^\/(dev(?!\/shm\/)|proc)\//.test(path))) {
    return { kind: 'stream', name: path, write: (bytes) => copyStream(bytes, createWriteStream(path), path) };
  }
  if (stats !== undefined && !force) {
    throw new UsageError(
      `${path} exists`,
      'a backup does not overwrite an existing file by default',
      'choose another name, or add --force',
    );
  }
  const partialPath = `${path}.part`;
  const options = { flags: 'w', mode: 0o600, flush: true };
  return {
    kind: 'file',
    path,
    partialPath,
    write: (bytes) => copyStream(bytes, createWriteStream(partialPath, options), partialPath),
  };
}

/** Pipes `bytes` to `output`. Only an output error is wrapped, so that the caller can retry after a source error. */
async function copyStream(bytes: ByteStream, output: Writable, name: string): Promise<void> {
  let sourceError: unknown;
  const source = async function* (): ByteStream {
    try {
      yield* bytes;
    } catch (error) {
      sourceError = error;
      throw error;
    }
  };
  try {
    await pipeline(source, output);
  } catch (cause) {
    if (sourceError !== undefined) throw sourceError;
    throw new EraftError('ERAFT_IO', `cannot write to ${name}: ${(cause as Error).message}`, { cause });
  }
}

/** The maximum number of symbolic links to follow, as in Linux. */
const SYMLINK_HOPS_MAX = 40;

/** Follows symbolic links, including a link to a file that does not exist yet. */
function resolveSymlinks(path: string, hops = 0): string {
  try {
    return realpathSync(path);
  } catch {
    const target = lstatSync(path, { throwIfNoEntry: false })?.isSymbolicLink() ? readlinkSync(path) : undefined;
    return target === undefined || hops > SYMLINK_HOPS_MAX
      ? path
      : resolveSymlinks(resolve(dirname(path), target), hops + 1);
  }
}
