import { setTimeout as delay } from 'node:timers/promises';

const ATTEMPTS_MAX = 600;

/**
 * Calls `check` every 100 ms until it does not throw, and returns its result. Rethrows the last error after 600
 * attempts.
 */
export async function eventually<T>(check: () => T | Promise<T>): Promise<T> {
  for (let attempt = 1; ; attempt++) {
    try {
      return await check();
    } catch (error) {
      if (attempt === ATTEMPTS_MAX) throw error;
    }
    await delay(100);
  }
}
