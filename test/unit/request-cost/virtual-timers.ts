// The virtual time of the measuring process. Its exports replace those of ts/base/timers.ts (see module-hooks.ts).
import type { Timer } from '../../../ts/base/clock.js';
import { VirtualTime } from '../../../ts/simulation/virtual-clock.js';

const RUN_MS_MAX = 600_000;

export let time = new VirtualTime();

/** Starts again at time 0. The events that were scheduled before never run. */
export function resetTime(): void {
  time = new VirtualTime();
}

/** Runs events until `promise` settles. Each has its own iteration of the event loop, so that microtasks follow it. */
export function runUntil<T>(promise: Promise<T>): Promise<T> {
  const deadline = time.now() + RUN_MS_MAX;
  let isSettled = false;
  return new Promise((resolve, reject) => {
    const step = (): void => {
      if (isSettled) return;
      if (time.now() < deadline && time.step()) globalThis.setImmediate(step);
      else reject(new Error(`the promise did not settle within ${RUN_MS_MAX} ms of virtual time`));
    };
    promise.then(resolve, reject).finally(() => {
      isSettled = true;
    });
    globalThis.setImmediate(step);
  });
}

class Timeout {
  #event: Timer;

  constructor(run: () => void, ms: number) {
    this.#event = time.at(time.now() + ms, run);
  }

  restart(run: () => void, ms: number): void {
    this.#event = time.at(time.now() + ms, run);
  }

  cancel(): void {
    this.#event.cancel();
  }

  unref(): this {
    return this;
  }
}

export const { queueMicrotask } = globalThis;
export const { nextTick } = process;
export const now = (): number => time.now();
export const unixMs = (): number => time.unixMs();
export const setImmediate = (run: () => void): Timer => time.at(time.now(), run);
export const setTimeout = (run: () => void, ms: number): Timeout => new Timeout(run, ms);
export const clearTimeout = (timeout: Timeout | undefined): void => timeout?.cancel();
export const clearInterval = clearTimeout;

export function setInterval(run: () => void, ms: number): Timeout {
  const repeat = (): void => {
    timeout.restart(repeat, ms);
    run();
  };
  const timeout = new Timeout(repeat, ms);
  return timeout;
}
