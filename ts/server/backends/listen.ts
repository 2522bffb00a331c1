// What the listeners share to bind their ports, and to explain a failure.
import type { ListenOptions } from 'node:net';
import { EraftError, type ErrorExplanation } from '../../base/errors.js';
import { describeNetworkError } from '../../base/network-errors.js';
import { listenOnSharedPort } from '../../storage/index.js';
import { formatHostPort } from '../../transport/address.js';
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
export function listenError(host: string, port: number, cause: NodeJS.ErrnoException): EraftError {
  const code = cause.code === 'EADDRINUSE' ? 'ERAFT_PORT_IN_USE' : 'ERAFT_IO';
  return new EraftError(code, explain(host, port, cause), { cause });
}

function explain(host: string, port: number, cause: NodeJS.ErrnoException): ErrorExplanation {
  const summary = `cannot listen on ${formatHostPort(host, port)}`;
  if (cause.code === 'EADDRINUSE')
    return {
      summary: `${summary}: the port is in use`,
      reason: 'another process, possibly another eraft node, is already listening on it',
      advice: `stop that process (find it with: ss -ltnp 'sport = :${port}'), or use another port; 0 picks a free one`,
    };
  if (cause.code === 'EACCES' && port > 0 && port < 1024)
    return {
      summary,
      reason: 'this process lacks the privilege to bind ports below 1024',
      advice: 'use a port of 1024 or above, or give the process the capability CAP_NET_BIND_SERVICE',
    };
  const advice =
    cause.code === 'EMFILE' ? 'raise the limit on open files (ulimit -n)' : 'choose another address to listen on';
  return { summary, reason: describeNetworkError(cause), advice };
}
