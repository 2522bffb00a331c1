import type { Load, Offer } from './even-out.js';
import type { Holder } from './holders.js';
import type { Home } from './homes.js';
import { type Pile, Piles } from './piles.js';

/** Leaderships as a resource for `balance`. A shard's leadership may move to any of its `leaderCandidates`. */
export class Leaderships implements Load {
  readonly #piles = new Piles();

  constructor(homes: readonly Home[]) {
    // Candidates that are added last move first, so add shards whose leader changes anyway last.
    for (const changes of [false, true]) {
      for (const home of homes) {
        const { leader, shard } = home;
        if (leader !== null && (leader.id !== shard.leader) === changes) this.#piles.of(leader).add(home);
      }
    }
  }

  of(holder: Holder): number {
    return holder.leaderships;
  }

  pile(holder: Holder): Pile {
    return this.#piles.of(holder);
  }

  mayPass(home: Home, _from: Holder, to: Holder): boolean {
    return home.heirs.includes(to);
  }

  search(): Offer {
    return (from, take) => {
      for (const home of this.#piles.of(from)) if (home.heirs.some((heir) => take(home, heir))) return true;
      return false;
    };
  }

  pass(home: Home, from: Holder, to: Holder): void {
    home.lead(to);
    this.#piles.of(from).remove(home);
    this.#piles.of(to).add(home);
  }
}
