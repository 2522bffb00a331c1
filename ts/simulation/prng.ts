import { seededRandom } from '../base/random.js';

/**
 * A seeded pseudo-random generator. Each component of a simulation has its own named stream, so that a change to one
 * component does not alter the values that the others draw.
 */
export class Prng {
  /** Returns a uniformly distributed number in [0, 1). */
  readonly next: () => number;

  constructor(seed: number, streamName: string) {
    let state = seed >>> 0;
    // Mix the stream name into the seed with FNV-1a.
    for (const char of streamName) state = Math.imul(state ^ char.charCodeAt(0), 0x01000193) >>> 0;
    this.next = seededRandom(state);
    for (let i = 0; i < 4; i++) this.next(); // discard the first values, which are similar for adjacent seeds
  }

  /** Returns true with the given probability, from 0 to 1. */
  chance(probability: number): boolean {
    return this.next() < probability;
  }

  /** Returns a uniformly distributed number in [min, max). It is not rounded to an integer. */
  between(min: number, max: number): number {
    return min + (max - min) * this.next();
  }

  /** Returns a uniformly distributed integer in [0, bound). */
  below(bound: number): number {
    return Math.floor(bound * this.next());
  }

  /** Returns an exponentially distributed number with the given mean. */
  exponential(mean: number): number {
    return -mean * Math.log(1 - this.next());
  }

  /**
   * Returns a random element of `list`.
   *
   * @throws Error if the list is empty.
   */
  pick<T>(list: readonly T[]): T {
    if (list.length === 0) throw new Error('cannot pick from an empty list');
    return list[this.below(list.length)] as T;
  }

  /** Returns a subset that includes each element independently with the given probability. */
  subset<T>(list: readonly T[], probability: number): T[] {
    return list.filter(() => this.chance(probability));
  }

  shuffled<T>(list: readonly T[]): T[] {
    const remaining = [...list];
    const result: T[] = [];
    while (remaining.length > 0) result.push(...remaining.splice(this.below(remaining.length), 1));
    return result;
  }

  /** Returns a string of random hex digits. */
  hex(digits: number): string {
    return Array.from({ length: digits }, () => this.below(16).toString(16)).join('');
  }

  /** Returns a 32-bit seed for another generator. */
  nextSeed(): number {
    return this.below(0x1_0000_0000);
  }
}
