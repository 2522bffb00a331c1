import { setMaxListeners } from 'node:events';

/**
 * Calls `listener` when `signal` aborts, and returns a function that removes the listener. Many calls may share one
 * signal, so Node's listener-leak warning is disabled for it.
 */
export function onAbort(signal: AbortSignal | undefined, listener: () => void): () => void {
  if (signal === undefined) return () => undefined;
  setMaxListeners(/* no limit */ 0, signal);
  signal.addEventListener('abort', listener, { once: true });
  return () => signal.removeEventListener('abort', listener);
}
