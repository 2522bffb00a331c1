// Bounds the work that clients can queue on the Raft thread with requests for reports, such as /metrics. Without it, a
// client could send them faster than they are served, by closing each connection at once.
import { EraftError } from '../../base/errors.js';

/** The limit on running calls, each of which has different arguments. */
const ARGUMENT_LISTS_MAX = 16;
/**
 * The limit on the callers that wait for one call, which is enough for every connection that a server allows by
 * default. Clients that have left count until the call returns.
 */
const CALLERS_MAX = 16_384;

interface Calls<T> {
  readonly running: Promise<T>;
  /** Starts when `running` has settled, and then replaces this entry. */
  next?: Promise<T>;
  callerCount: number;
}

/**
 * Returns a function that has at most one `call` running for each list of arguments, which must be JSON values. Callers
 * must not modify the result. The function rejects with ERAFT_OVERLOADED if too many calls or callers are waiting.
 *
 * @param shared - The call that a caller shares if one is running. With `next`, no result is older than its request.
 */
export function shareCalls<Args extends unknown[], T>(
  call: (...args: Args) => Promise<T>,
  shared: 'running' | 'next',
): (...args: Args) => Promise<T> {
  const callsByArgs = new Map<string, Calls<T>>();
  const start = (key: string, args: Args): Promise<T> => {
    const calls: Calls<T> = { running: call(...args), callerCount: 1 };
    callsByArgs.set(key, calls);
    const onSettled = (): void => {
      if (calls.next === undefined) callsByArgs.delete(key);
    };
    calls.running.then(onSettled, onSettled);
    return calls.running;
  };
  return (...args) => {
    const key = JSON.stringify(args);
    const calls = callsByArgs.get(key);
    if (calls === undefined) return callsByArgs.size < ARGUMENT_LISTS_MAX ? start(key, args) : rejectAsOverloaded();
    calls.callerCount += 1;
    if (calls.callerCount > CALLERS_MAX) return rejectAsOverloaded();
    if (shared === 'running') return calls.running;
    const startNext = () => start(key, args);
    calls.next ??= calls.running.then(startNext, startNext);
    return calls.next;
  };
}

function rejectAsOverloaded(): Promise<never> {
  return Promise.reject(new EraftError('ERAFT_OVERLOADED', 'too many such requests are pending; retry later'));
}
