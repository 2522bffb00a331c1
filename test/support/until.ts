import { setTimeout as delay } from 'node:timers/promises';

const ATTEMPTS_MAX = 600;

/** Asks again until `look` does not throw: for programs that tell nobody when something has changed. */
export async function until<T>(look: () => T | Promise<T>): Promise<T> {
  for (let attempt = 1; ; attempt++) {
    try {
      return await look();
    } catch (error) {
      if (attempt === ATTEMPTS_MAX) throw error;
    }
    await delay(100);
  }
}
