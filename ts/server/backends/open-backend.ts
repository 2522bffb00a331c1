// Selects the HTTP backend: the faster uWebSockets.js if it is usable, and the portable node:http with ws otherwise.
import { isMainThread } from 'node:worker_threads';
import { EraftError } from '../../base/errors.js';
import type { Logger } from '../../base/logger.js';
import type { BackendHandlers, BackendOptions, HttpBackend } from './backend.js';
import { openUwsBackend } from './uws.js';

/** `auto` selects uWebSockets.js if it is installed and loads, and node:http with ws otherwise. */
export type BackendChoice = 'auto' | 'uws' | 'ws';

/** Imports the backend lazily, because node:http and ws cost megabytes of memory. */
async function openWsBackend(options: BackendOptions, handlers: BackendHandlers): Promise<HttpBackend> {
  return (await import('./ws.js')).openWsBackend(options, handlers);
}

/**
 * Starts listening with the chosen backend.
 *
 * @throws EraftError ERAFT_PORT_IN_USE or ERAFT_IO; ERAFT_CONFIG if `choice` is `uws` and that backend is unusable.
 */
export async function openBackend(
  choice: BackendChoice,
  options: BackendOptions,
  handlers: BackendHandlers,
  logger: Logger,
): Promise<HttpBackend> {
  // `auto` avoids uWebSockets.js in two cases. In a worker thread, the library aborts the whole process when the worker
  // is terminated. With TLS, the library cannot read client certificates, so merely installing it would lock out the
  // clients that authenticate with one.
  if (choice === 'ws' || (choice === 'auto' && (!isMainThread || options.tls !== undefined)))
    return openWsBackend(options, handlers);
  try {
    return await openUwsBackend(options, handlers);
  } catch (error) {
    // ERAFT_CONFIG means that uWebSockets.js is missing or unusable, so `auto` falls back to the built-in server.
    if (choice === 'uws' || !(EraftError.is(error) && error.code === 'ERAFT_CONFIG')) throw error;
    if ((error.cause as NodeJS.ErrnoException | undefined)?.code === 'ERR_MODULE_NOT_FOUND') {
      logger.info(
        'using the built-in web server; for a faster one, see "The web server" in docs/how-to/operate/troubleshoot.md',
      );
    } else {
      logger.warn('using the built-in web server, because uWebSockets.js failed to load', { error });
    }
    return openWsBackend(options, handlers);
  }
}
