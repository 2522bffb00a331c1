// Injectable sources of time and randomness, so that the simulator can run a whole cluster in virtual time.
import { clearTimeout, now, setImmediate, setTimeout } from './timers.js';

export interface Timer {
  cancel(): void;
}

export interface Clock {
  /** Returns monotonic time in fractional milliseconds, from an arbitrary origin. */
  now(): number;
  /**
   * Calls `callback` once, after `ms` milliseconds. The caller must keep `ms` at or below 2^31 - 1 (24.8 days), because
   * Node.js runs a longer timer after 1 ms.
   */
  after(ms: number, callback: () => void): Timer;
  /** Calls `callback` once at the end of this event-loop turn, after pending I/O events have been handled. */
  endOfTurn(callback: () => void): void;
}

/** Returns a random number in [0, 1). */
export type Random = () => number;

/** Returns the real clock. If `options.keepAlive` is true, a pending timer keeps the process running. */
export function systemClock(options: { readonly keepAlive: boolean }): Clock {
  return {
    now,
    after(ms, callback) {
      const timer = setTimeout(callback, ms);
      if (!options.keepAlive) timer.unref();
      return { cancel: () => clearTimeout(timer) };
    },
    endOfTurn(callback) {
      setImmediate(callback);
    },
  };
}

/** Wraps `clock` so that exceptions from its callbacks are passed to `onError` instead of crashing the process. */
export function withErrorHandler(clock: Clock, onError: (error: unknown) => void): Clock {
  const guard = (callback: () => void) => (): void => {
    try {
      callback();
    } catch (error) {
      onError(error);
    }
  };
  return {
    now: () => clock.now(),
    after: (ms, callback) => clock.after(ms, guard(callback)),
    endOfTurn: (callback) => clock.endOfTurn(guard(callback)),
  };
}

export function sleep(clock: Clock, ms: number): Promise<void> {
  return new Promise((resolve) => clock.after(ms, resolve));
}
