// Injectable sources of time and randomness, so that the simulator can run a whole cluster in virtual time.
import { clearTimeout, now, setImmediate, setTimeout } from './timers.js';

export interface Timer {
  cancel(): void;
}

export interface Clock {
  /** Returns monotonic time in fractional milliseconds, from an arbitrary origin. */
  now(): number;
  /** Calls `callback` once, after at least `ms` milliseconds. */
  after(ms: number, run: () => void): Timer;
  /** Calls `callback` once at the end of this event-loop turn, after pending I/O events have been handled. */
  endOfTurn(run: () => void): void;
}

/** Returns a random number in [0, 1). */
export type Random = () => number;

/** Returns the real clock. `options.keepAlive` sets whether a pending timer keeps the process running. */
export function systemClock(options: { readonly keepAlive: boolean }): Clock {
  return {
    now,
    after(ms, run) {
      const timer = setTimeout(run, ms);
      if (!options.keepAlive) timer.unref();
      return { cancel: () => clearTimeout(timer) };
    },
    endOfTurn(run) {
      setImmediate(run);
    },
  };
}

/** Wraps `clock` so that exceptions from its callbacks are passed to `onError` instead of crashing the process. */
export function guarded(clock: Clock, onError: (error: unknown) => void): Clock {
  const guard = (run: () => void) => (): void => {
    try {
      run();
    } catch (error) {
      onError(error);
    }
  };
  return {
    now: () => clock.now(),
    after: (ms, run) => clock.after(ms, guard(run)),
    endOfTurn: (run) => clock.endOfTurn(guard(run)),
  };
}
