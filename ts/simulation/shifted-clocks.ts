// Shows each instance of the application's state machine a different time, so that one that reads a clock diverges.
// The offset follows the asynchronous context. All other code sees the real time, also in concurrent simulations.
import { AsyncLocalStorage } from 'node:async_hooks';
import type { Prng } from './prng.js';

/** The most by which a shifted clock jumps between two calls: one day. */
const STEP_MS_MAX = 86_400_000;
const YEAR_MS = 365 * 86_400_000;
/** How far from the real time a shifted clock starts. */
const OFFSET_YEARS = { min: 10, max: 50 };

const offsets = new AsyncLocalStorage<number>();
const wallOffsetMs = (): number => offsets.getStore() ?? 0;
/** Monotonic clocks are never negative. */
const monotonicOffsetMs = (): number => Math.abs(wallOffsetMs());

// The clocks are global, so all simulations in the process share their replacement.
let runCount = 0;
let undoReplacements: (() => void)[] = [];

/**
 * Returns a function that runs calls in the future (`direction` 1) or in the past (-1). It has an effect only within
 * `withShiftableClocks`.
 */
export function createShiftedClock(prng: Prng, direction: number): <T>(call: () => T) => T {
  let offsetMs = direction * Math.round(prng.between(OFFSET_YEARS.min, OFFSET_YEARS.max) * YEAR_MS);
  return (call) => {
    // A constant offset would not show in the difference of two readings.
    offsetMs += direction * prng.below(STEP_MS_MAX);
    return offsets.run(offsetMs, call);
  };
}

/** Replaces the global clocks until `run`, and all other runs that overlap it, have ended. */
export async function withShiftableClocks<T>(run: () => Promise<T>): Promise<T> {
  if (runCount++ === 0) undoReplacements = replaceClocks();
  try {
    return await run();
  } finally {
    if (--runCount === 0) {
      for (const undo of undoReplacements) undo();
      offsets.disable();
    }
  }
}

function replaceClocks(): (() => void)[] {
  const { now } = Date;
  const { hrtime, uptime } = process;
  const performanceNow = performance.now.bind(performance);
  const shiftedDate = new Proxy(Date, {
    construct: (target, args, newTarget) => Reflect.construct(target, args.length > 0 ? args : [Date.now()], newTarget),
    apply: () => new Date().toString(),
  });
  const bigint = (): bigint => hrtime.bigint() + BigInt(monotonicOffsetMs()) * 1_000_000n;
  // `hrtime` subtracts its argument from the time.
  const shiftedHrtime = ([seconds, nanoseconds] = [0, 0]) =>
    hrtime([seconds - Math.floor(monotonicOffsetMs() / 1_000), nanoseconds]);
  return [
    replace(Date, 'now', () => now() + wallOffsetMs()),
    replace(Date.prototype, 'constructor', shiftedDate),
    replace(globalThis, 'Date', shiftedDate),
    replace(performance, 'now', () => performanceNow() + monotonicOffsetMs()),
    replace(process, 'hrtime', Object.assign(shiftedHrtime, { bigint })),
    replace(process, 'uptime', () => uptime() + monotonicOffsetMs() / 1_000),
  ];
}

/** Returns a function that restores the property. */
function replace(object: object, name: string, value: unknown): () => void {
  const original = Object.getOwnPropertyDescriptor(object, name);
  Object.defineProperty(object, name, { value, configurable: true, writable: true });
  return () => (original ? Object.defineProperty(object, name, original) : Reflect.deleteProperty(object, name));
}
