import { clearInterval, setInterval } from '../base/timers.js';

/** Often enough to exist. */
const KEEP_ALIVE_MS = 60_000;

/** The process does not end before what this returns is called. */
export function keepAlive(): () => void {
  const timer = setInterval(() => undefined, KEEP_ALIVE_MS);
  return () => clearInterval(timer);
}

/** The process does not end while `work` is pending, though nothing else may keep it alive. */
export function keepingAlive<T>(work: Promise<T>): Promise<T> {
  return work.finally(keepAlive());
}
