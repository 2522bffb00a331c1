import type { Holder } from './holders.js';
import type { Home } from './homes.js';

/** The shards whose replica or leadership can be moved off one node. */
export class Pile implements Iterable<Home> {
  readonly #homes: Home[] = [];
  #at = 0;

  /**
   * Iterates backward over all shards, resuming where the previous iteration stopped. Shards that were just rejected
   * are therefore tried last.
   */
  *[Symbol.iterator](): Generator<Home> {
    for (let left = this.#homes.length; left > 0; left--) {
      this.#at = (this.#at === 0 ? this.#homes.length : this.#at) - 1;
      const home = this.#homes[this.#at];
      if (home !== undefined) yield home;
    }
  }

  find(isWanted: (home: Home) => boolean): Home | undefined {
    for (const home of this) if (isWanted(home)) return home;
    return undefined;
  }

  add(home: Home): void {
    this.#homes.push(home);
  }

  /** Takes constant time for the shard at which the last iteration stopped. */
  remove(home: Home): void {
    const at = this.#homes[this.#at] === home ? this.#at : this.#homes.indexOf(home);
    const last = this.#homes.pop();
    if (last !== undefined && last !== home) this.#homes[at] = last;
  }
}

export class Piles {
  readonly #piles = new Map<Holder, Pile>();

  of(holder: Holder): Pile {
    const known = this.#piles.get(holder);
    if (known !== undefined) return known;
    const pile = new Pile();
    this.#piles.set(holder, pile);
    return pile;
  }
}
