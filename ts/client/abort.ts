// Many listeners for one signal of a caller, who must not be warned of a leak for that.
import { setMaxListeners } from 'node:events';

/** Calls `run` when `signal` aborts. Returns how to stop that. */
export function onAbort(signal: AbortSignal | undefined, run: () => void): () => void {
  if (signal === undefined) return () => undefined;
  setMaxListeners(0, signal);
  signal.addEventListener('abort', run, { once: true });
  return () => signal.removeEventListener('abort', run);
}
