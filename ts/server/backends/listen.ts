// What the listeners share to bind their ports, and to explain a failure.
import type { ListenOptions } from 'node:net';
import { EraftError } from '../../base/errors.js';
import { describeNetworkError } from '../../base/network-errors.js';
import { listenOnSharedPort } from '../../storage/index.js';
import { LISTEN_BACKLOG } from '../limits.js';
import type { BackendOptions } from './backend.js';

type ListenAddress = Pick<BackendOptions, 'host' | 'port' | 'isPortShared'>;

/**
 * Binds a port that listener threads share. Any other port is left for `net.Server.listen` to bind.
 *
 * @returns The argument for `listen`, which must follow, because it takes over the bound socket.
 * @throws The system error if a shared port cannot be bound.
 */
export function bindIfShared({ host, port, isPortShared }: ListenAddress) {
  // The Raft thread has bound the first socket, and so found any conflict (threads/listener-threads.ts).
  const target = isPortShared ? { fd: listenOnSharedPort(host, port, /* isFirst */ false).fd } : { host, port };
  // `exclusive` concerns only node:cluster. Without it, the primary process would hold the port of a worker.
  return { ...target, exclusive: true, backlog: LISTEN_BACKLOG } satisfies ListenOptions;
}

/** Explains why a port could not be bound, based on the `code` of the system error `cause`. */
export function listenError(host: string, port: number, cause: Error): EraftError {
  const reason = (cause as NodeJS.ErrnoException).code ?? cause.message;
  if (reason === 'EADDRINUSE') {
    const inUse = {
      summary: `cannot listen on ${host}:${port}: the port is in use`,
      reason: 'another process, possibly another eraft node, is already listening on it',
      advice: `stop that process (find it with: ss -ltnp 'sport = :${port}'), or use another port; 0 picks a free one`,
    };
    return new EraftError('ERAFT_PORT_IN_USE', inUse, { cause });
  }
  const isPrivileged = reason === 'EACCES' && port > 0 && port < 1024;
  const explanation = isPrivileged
    ? 'this process lacks the privilege to bind ports below 1024'
    : describeNetworkError(cause);
  const advice =
    reason === 'EMFILE' ? 'raise the limit on open files (ulimit -n)' : 'choose another address to listen on';
  const summary = `cannot listen on ${host}:${port}`;
  return new EraftError('ERAFT_IO', { summary, reason: explanation, advice }, { cause });
}
