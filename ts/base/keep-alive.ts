import { clearInterval, setInterval } from './timers.js';

/** The interval is arbitrary. The timer only has to exist. */
const KEEP_ALIVE_MS = 60_000;

/** Keeps the process alive until the returned function is called. */
export function keepAlive(): () => void {
  const timer = setInterval(() => undefined, KEEP_ALIVE_MS);
  return () => clearInterval(timer);
}

/** Keeps the process alive until `work` settles. */
export function keepAliveUntil<T>(work: Promise<T>): Promise<T> {
  return work.finally(keepAlive());
}
