// The Unix socket `shared/socket` in a shared directory, on which the owner listens. The socket's parent directory has
// mode 0700, which excludes other users whatever the umask.
//
// SAFETY: a new owner deletes the socket file that a dead process has left.
// Claim:   the socket of a live owner is never deleted by another process.
// Why:     the file is created and deleted only under the data directory's lock, which the operating system releases
//          when its process exits.
// Tested:  test/integration/embed/shared-processes.test.ts
import { once } from 'node:events';
import { chmod, mkdir, mkdtemp, rm, symlink, unlink } from 'node:fs/promises';
import { connect, createServer, type Socket } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { EraftError } from '../../base/errors.js';

const SOCKET_DIR = 'shared';
const SOCKET_FILE = 'socket';
/**
 * The maximum length of a socket path on macOS; Linux allows four more bytes. Node.js silently truncates longer paths.
 */
const PATH_BYTES_MAX = 103;
/** Connection errors which mean that no owner is currently accepting connections. */
const NO_LISTENER_CODES: ReadonlySet<unknown> = new Set(['ENOENT', 'ECONNREFUSED', 'ECONNRESET', 'EAGAIN']);

/**
 * Listens on the socket of `dir`. The caller must hold the directory's lock. The listener does not keep the process
 * alive.
 *
 * @returns A function that stops listening. Call it before releasing the lock.
 * @throws EraftError ERAFT_IO
 */
export async function listenOnSocketFile(
  dir: string,
  onSocket: (socket: Socket) => void,
): Promise<() => Promise<void>> {
  const socketDir = join(dir, SOCKET_DIR);
  // Errors are ignored here. If an existing file cannot be deleted, the next `listen` fails and reports the problem.
  const removeSocket = () => unlink(join(socketDir, SOCKET_FILE)).catch(() => undefined);
  const server = createServer(onSocket).unref();
  server.on('error', () => undefined); // If accepting a client fails, that client retries.
  try {
    await mkdir(socketDir, { recursive: true, mode: 0o700 });
    await Promise.all([chmod(socketDir, 0o700), removeSocket()]);
    // If this process is a node:cluster worker, `exclusive` makes it listen itself instead of through the primary
    // process.
    await withShortPath(socketDir, (path) => once(server.listen({ path, exclusive: true }), 'listening'));
  } catch (cause) {
    server.close();
    throw socketError(socketDir, cause);
  }
  return async () => {
    server.close();
    await removeSocket();
  };
}

/** Connects and returns the result of `onSocket`, or undefined if no owner is listening. @throws EraftError ERAFT_IO */
export async function connectToSocketFile<T>(dir: string, onSocket: (socket: Socket) => T): Promise<T | undefined> {
  const socketDir = join(dir, SOCKET_DIR);
  try {
    return await withShortPath(socketDir, async (path) => {
      const socket = connect({ path });
      try {
        await once(socket, 'connect');
      } catch (error) {
        if (NO_LISTENER_CODES.has((error as NodeJS.ErrnoException).code)) return undefined;
        throw error;
      }
      return onSocket(socket);
    });
  } catch (cause) {
    throw socketError(socketDir, cause);
  }
}

/**
 * Calls `use` with the socket's path. If that is too long, passes a shorter one that goes through a temporary symbolic
 * link.
 */
async function withShortPath<T>(socketDir: string, use: (path: string) => Promise<T>): Promise<T> {
  const fits = (directory: string): boolean => Buffer.byteLength(join(directory, SOCKET_FILE)) <= PATH_BYTES_MAX;
  if (fits(socketDir)) return await use(join(socketDir, SOCKET_FILE));
  // Use /tmp if the path would still be too long under `tmpdir()`. `XXXXXX` stands for the suffix that `mkdtemp` adds.
  const tempDir = await mkdtemp(join(fits(join(tmpdir(), 'eraft-XXXXXX', SOCKET_DIR)) ? tmpdir() : '/tmp', 'eraft-'));
  try {
    await symlink(socketDir, join(tempDir, SOCKET_DIR));
    return await use(join(tempDir, SOCKET_DIR, SOCKET_FILE));
  } finally {
    await rm(tempDir, { recursive: true, force: true }).catch(() => undefined);
  }
}

function socketError(socketDir: string, cause: unknown): EraftError {
  const { syscall } = cause as NodeJS.ErrnoException;
  const advice =
    syscall === 'mkdtemp' || syscall === 'symlink'
      ? 'Shorten the path of the data directory, or set TMPDIR to a writable directory with a short path'
      : 'Run all processes as the same user, and keep the data directory on a local file system';
  return new EraftError('ERAFT_IO', `cannot use the socket in ${socketDir}: ${(cause as Error).message}. ${advice}`, {
    cause,
  });
}
