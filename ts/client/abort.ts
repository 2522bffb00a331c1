// Cancels calls and waits with abort signals.
import { setMaxListeners } from 'node:events';
import type { Clock } from '../base/clock.js';

/**
 * An AbortController that is its own signal, for one read or write of a single key at a time. Creating a real
 * AbortSignal and listening to it costs more than the read or write itself.
 *
 * `signal` is not an EventTarget. Only `PendingCalls` can listen to it, so do not pass it to the functions below.
 */
export class CallAbortController {
  aborted = false;
  readonly signal = this as unknown as AbortSignal;
  /** Set by the latest call that received `signal`. It cancels the call, unless the call has already settled. */
  onAbort: (() => void) | undefined;

  abort(): void {
    this.aborted = true;
    this.onAbort?.();
  }
}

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

/** Settles like `work`, or rejects with the signal's reason as soon as it is aborted. `work` is not cancelled. */
export function unlessAborted<R>(work: R | PromiseLike<R>, signal: AbortSignal): Promise<R> {
  return new Promise<R>((resolve, reject) => {
    if (signal.aborted) reject(signal.reason);
    const removeListener = onAbort(signal, () => reject(signal.reason));
    void Promise.resolve(work).then(resolve, reject).finally(removeListener);
  });
}

/** Resolves after `ms` milliseconds, or as soon as `signal` is aborted. */
export function sleepUnlessAborted(clock: Clock, ms: number, signal: AbortSignal): Promise<void> {
  if (signal.aborted) return Promise.resolve();
  return new Promise((resolve) => {
    const wake = (): void => {
      timer.cancel();
      removeListener();
      resolve();
    };
    const timer = clock.after(ms, wake);
    const removeListener = onAbort(signal, wake);
  });
}
