// Bounds the work that clients can queue on the Raft thread with requests for reports, such as /metrics. Without it, a
// client could send them faster than they are served, by closing each connection at once.
import { EraftError } from '../../base/errors.js';

const ARGUMENT_LISTS_MAX = 16;

interface Calls<T> {
  readonly running: Promise<T>;
  next?: Promise<T>;
}

/**
 * Returns a function that has at most one `call` running for each list of arguments, which must be JSON values. Callers
 * that arrive meanwhile share the next call, so no result is older than its request. They must not modify it.
 *
 * The function rejects with ERAFT_OVERLOADED if too many different calls are running.
 */
export function shareCalls<Args extends unknown[], T>(
  call: (...args: Args) => Promise<T>,
): (...args: Args) => Promise<T> {
  const callsByArgs = new Map<string, Calls<T>>();
  const start = (key: string, args: Args): Promise<T> => {
    const calls: Calls<T> = { running: call(...args) };
    callsByArgs.set(key, calls);
    const onSettled = () => calls.next === undefined && callsByArgs.delete(key);
    calls.running.then(onSettled, onSettled);
    return calls.running;
  };
  return (...args) => {
    const key = JSON.stringify(args);
    const calls = callsByArgs.get(key);
    if (calls !== undefined) {
      const startNext = () => start(key, args);
      calls.next ??= calls.running.then(startNext, startNext);
      return calls.next;
    }
    if (callsByArgs.size < ARGUMENT_LISTS_MAX) return start(key, args);
    return Promise.reject(
      new EraftError('ERAFT_OVERLOADED', 'too many requests of this kind are pending; retry later'),
    );
  };
}
