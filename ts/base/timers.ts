// The real timer functions. Use these instead of the globals, so that fake timers in an application's tests do not
// stall eraft's disk and network I/O.
//
// Jest and Vitest leave Node's modules alone, even if they install their fakes before eraft is loaded. Sinon and
// node:test do not, so the functions are copied here. The CommonJS build reads `globalThis` from outside Jest's
// sandbox.
import { performance } from 'node:perf_hooks';
import timers from 'node:timers';

const { setTimeout, clearTimeout, setInterval, clearInterval, setImmediate } = timers;
const { queueMicrotask } = globalThis;
const { nextTick } = globalThis.process;
const performanceNow = performance.now;

/** Returns monotonic time in fractional milliseconds. */
const now = (): number => performanceNow.call(performance);

/** Returns the wall clock, in milliseconds since 1970. */
const unixMs = globalThis.Date.now;

export { clearInterval, clearTimeout, nextTick, now, queueMicrotask, setImmediate, setInterval, setTimeout, unixMs };
