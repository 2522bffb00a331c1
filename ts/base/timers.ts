// The timer functions as they were when eraft was loaded. Use these instead of the globals, so that fake timers in an
// application's tests (node:test, sinon, jest) do not stall eraft's disk and network I/O.
import { nextTick as processNextTick } from 'node:process';

const { setTimeout, clearTimeout, setInterval, clearInterval, setImmediate } = globalThis;
const { performance } = globalThis;
const performanceNow = performance.now;
const nextTick = processNextTick;

/** Returns monotonic time in fractional milliseconds. */
const now = (): number => performanceNow.call(performance);

/** Returns the wall clock, in milliseconds since 1970. */
const unixMs = Date.now;

export { clearInterval, clearTimeout, nextTick, now, setImmediate, setInterval, setTimeout, unixMs };
