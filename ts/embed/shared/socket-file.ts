// The socket in a shared folder: `shared/socket`. Its own folder keeps other users out, whatever the umask is.
//
// SAFETY: a socket file that a dead process has left.
// Claim:   the socket of a holder that lives is never removed by another process.
// Why:     it is made and removed only while the lock of the data folder is held. The system frees that lock with its process.
// Checked: test/embed/shared-processes.test.ts
import { once } from 'node:events';
import { chmod, mkdir, mkdtemp, rm, symlink, unlink } from 'node:fs/promises';
import { connect, createServer, type Socket } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { EraftError } from '../../base/errors.js';

export const FOLDER = 'shared';
const SOCKET = 'socket';
/** Of the path of a socket, on macOS; Linux has four more. Node cuts longer ones off without a word. */
const PATH_BYTES_MAX = 103;
/** Nobody listens, or not just now. */
const NOBODY: ReadonlySet<unknown> = new Set(['ENOENT', 'ECONNREFUSED', 'ECONNRESET', 'EAGAIN']);

/**
 * For the holder of `dir`. Does not keep the process alive.
 *
 * @returns how to stop listening, before the folder is given up
 * @throws EraftError (rejects) ERAFT_IO
 */
export async function listenIn(dir: string, onSocket: (socket: Socket) => void): Promise<() => Promise<void>> {
  const folder = join(dir, FOLDER);
  const remove = () => unlink(join(folder, SOCKET)).catch(() => undefined); // there is none, or the next `listen` says so
  const server = createServer(onSocket).unref();
  server.on('error', () => undefined); // who could not be accepted calls again
  try {
    await mkdir(folder, { recursive: true, mode: 0o700 });
    await Promise.all([chmod(folder, 0o700), remove()]);
    // Exclusive: else the primary of node:cluster would listen in place of its worker.
    await byShortPath(folder, (path) => once(server.listen({ path, exclusive: true }), 'listening'));
  } catch (cause) {
    server.close();
    throw unusable(folder, cause);
  }
  return async () => {
    server.close();
    await remove();
  };
}

/** Calls `onSocket` if somebody listens. @throws EraftError (rejects) ERAFT_IO */
export async function connectIn<T>(dir: string, onSocket: (socket: Socket) => T): Promise<T | undefined> {
  const folder = join(dir, FOLDER);
  try {
    return await byShortPath(folder, async (path) => {
      const socket = connect({ path });
      try {
        await once(socket, 'connect');
      } catch (error) {
        if (NOBODY.has((error as NodeJS.ErrnoException).code)) return undefined;
        throw error;
      }
      return onSocket(socket);
    });
  } catch (cause) {
    throw unusable(folder, cause);
  }
}

/** A long path is reached through a link, which exists for this moment. */
async function byShortPath<T>(folder: string, use: (path: string) => Promise<T>): Promise<T> {
  const fits = (place: string): boolean => Buffer.byteLength(join(place, SOCKET)) <= PATH_BYTES_MAX;
  if (fits(folder)) return await use(join(folder, SOCKET));
  const aside = await mkdtemp(join(fits(join(tmpdir(), 'eraft-XXXXXX', FOLDER)) ? tmpdir() : '/tmp', 'eraft-'));
  try {
    await symlink(folder, join(aside, FOLDER));
    return await use(join(aside, FOLDER, SOCKET));
  } finally {
    await rm(aside, { recursive: true, force: true }).catch(() => undefined);
  }
}

function unusable(folder: string, cause: unknown): EraftError {
  const advice = 'Run all processes as one user, and keep the folder on a local file system';
  return new EraftError('ERAFT_IO', `cannot use the socket in ${folder}: ${(cause as Error).message}. ${advice}`, {
    cause,
  });
}
