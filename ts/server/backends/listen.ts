// Binds the ports of the listeners.
import type { ListenOptions } from 'node:net';
import { EraftError } from '../../base/errors.js';
import { describeNetworkError } from '../../base/network-errors.js';
import { listenOnSharedPort } from '../../storage/index.js';
import { LISTEN_BACKLOG } from '../limits.js';
import type { BackendOptions } from './backend.js';

/** Returns the argument for `net.Server.listen`. @throws The system error if a shared port cannot be bound. */
export function listenOptions({ host, port, isPortShared }: Pick<BackendOptions, 'host' | 'port' | 'isPortShared'>) {
  const socket = isPortShared ? { fd: listenOnSharedPort(host, port, /* isFirst */ false).fd } : { host, port };
  return { ...socket, exclusive: true, backlog: LISTEN_BACKLOG } satisfies ListenOptions;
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
