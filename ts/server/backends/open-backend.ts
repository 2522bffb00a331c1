// Selects the HTTP backend: the faster uWebSockets.js if it is usable, and the portable node:http with ws otherwise.
// The choice holds until the server closes.
import { isMainThread } from 'node:worker_threads';
import { EraftError } from '../../base/errors.js';
import type { Logger } from '../../base/logger.js';
import type { BackendHandlers, BackendOptions, HttpBackend } from './backend.js';
import { loadUws, UwsUnusableError } from './uws-loader.js';

/** If uWebSockets.js is unusable at startup, `auto` selects node:http with ws, and `uws` fails. */
export type BackendChoice = 'auto' | 'uws' | 'ws';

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
  // The import is lazy, because node:http and ws cost megabytes of memory.
  const openWs = async (reason: string) => (await import('./ws.js')).openWsBackend(options, handlers, reason, logger);
  if (choice === 'ws') return openWs('the server option selects it');
  try {
    return await openUws(options, handlers, logger);
  } catch (error) {
    if (!(error instanceof UwsUnusableError)) throw error;
    if (choice === 'uws') throw unusableChoiceError(error);
    if (error.cause !== undefined) logger.warn(`using the built-in web server, because ${error.message}`);
    return openWs(error.message);
  }
}

async function openUws(options: BackendOptions, handlers: BackendHandlers, logger: Logger): Promise<HttpBackend> {
  // The library aborts the whole process when a worker that has loaded it is terminated. A listener thread never is.
  if (!isMainThread && !options.isPortShared)
    throw new UwsUnusableError('uWebSockets.js cannot run in a worker thread');
  const uws = await loadUws();
  const { UwsBackend } = await import('./uws.js');
  const backend = new UwsBackend(uws, options, handlers, logger);
  await backend.listen();
  return backend;
}

function unusableChoiceError({ message, cause }: UwsUnusableError): EraftError {
  return new EraftError(
    'ERAFT_CONFIG',
    {
      summary: `cannot serve with uWebSockets.js on Node ${process.versions.node}, ${process.platform} ${process.arch}`,
      reason: message,
      advice: 'see "The web server" in docs/how-to/operate/troubleshoot.md, or use the built-in server: --server ws',
    },
    { cause },
  );
}
