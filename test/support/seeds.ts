// The one source of randomness in the TypeScript tests. The Rust tests read the same environment variable.
import { createCipheriv, createHash } from 'node:crypto';
import { test } from 'node:test';

/** The value of `ERAFT_SEED`, or 1. Every other seed is derived from it, so the same value repeats a whole run. */
export const SEED = Number(process.env.ERAFT_SEED || 1);
if (!Number.isInteger(SEED) || SEED < 1 || SEED > 2 ** 30)
  throw new RangeError(`ERAFT_SEED must be a whole number from 1 to 2^30, not "${process.env.ERAFT_SEED}"`);

/** Returns the seeds of a test: its `defaults`, each shifted by `ERAFT_SEED` - 1. */
export function seeds(...defaults: readonly number[]): number[] {
  return defaults.map((seed) => seed + SEED - 1);
}

/** Returns `count` consecutive seeds, starting at {@link SEED}. */
export function consecutiveSeeds(count: number): number[] {
  return Array.from({ length: count }, (_, i) => SEED + i);
}

/** Registers a randomized test whose name ends with its seed. */
export function seededTest(title: string, seed: number, body: () => void | Promise<void>): void {
  test(`${title}; seed ${seed}`, body);
}

/** Returns incompressible bytes that depend only on {@link SEED} and `label`. */
export function seededBytes(length: number, label: string | number = ''): Buffer {
  const key = createHash('sha256').update(`${SEED} ${label}`).digest();
  return createCipheriv('aes-256-ctr', key, Buffer.alloc(16)).update(Buffer.alloc(length));
}
