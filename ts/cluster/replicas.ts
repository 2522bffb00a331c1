import type { Load, Offer, Take } from './even-out.js';
import { crowding, type Holder, type Holders } from './holders.js';
import type { Home } from './homes.js';
import { type Pile, Piles } from './piles.js';

/** Replicas as a resource for `balance`. A replica may move to any healthy node with no higher colocation penalty. */
export class Replicas implements Load {
  readonly #piles = new Piles();
  /** Healthy nodes only. */
  readonly #zones = new Map<number, Holder[]>();
  readonly #isFree: boolean;

  /**
   * @param noExtraCopies - Allows only changes that copy no more data than is already planned: redirecting a planned
   *   new replica, or choosing a different existing replica to move.
   */
  constructor(homes: readonly Home[], { fit }: Holders, isFree: boolean) {
    this.#isFree = isFree;
    for (const holder of fit) {
      const zone = this.#zones.get(holder.zone);
      if (zone === undefined) this.#zones.set(holder.zone, [holder]);
      else zone.push(holder);
    }
    const movable = isFree ? homes.filter((home) => home.holders !== home.before) : homes;
    // Candidates that are added last move first. Add leaders first, because moving one requires a leadership transfer.
    for (const leads of [true, false]) {
      for (const home of movable) {
        for (const holder of home.holders) {
          const isNext = (holder.id === home.shard.leader) === leads;
          if (isNext && !home.pinned.includes(holder)) this.#piles.of(holder).add(home);
        }
      }
    }
  }

  of(holder: Holder): number {
    return holder.replicas;
  }

  pile(holder: Holder): Pile {
    return this.#piles.of(holder);
  }

  pass(home: Home, from: Holder, to: Holder): void {
    home.exchange(from, to);
    this.#piles.of(from).remove(home);
    this.#piles.of(to).add(home);
  }

  mayPass(home: Home, from: Holder, to: Holder): boolean {
    if (this.#isFree && home.before.includes(from) && !home.before.includes(to)) return false;
    return crowding(to, home.holders, from) <= crowding(from, home.holders, from);
  }

  search(): Offer {
    const unasked = [...this.#zones.values()];
    return (from, take) => {
      for (const home of this.#piles.of(from)) {
        if (unasked.length === 0) return false;
        const isTaken =
          this.#isFree && home.before.includes(from)
            ? home.before.some((to) => this.mayPass(home, from, to) && take(home, to))
            : this.#offerToZones(unasked, home, from, take);
        if (isTaken) return true;
      }
      return false;
    };
  }

  /**
   * Visits the nodes in `unvisited` that can receive this replica, and removes them from that list. A zone that has too
   * many replicas of the shard is skipped as a whole. With as many zones as replicas, that skips all zones but one.
   */
  #offerToZones(unasked: Holder[][], home: Home, from: Holder, take: Take): boolean {
    const most = crowding(from, home.holders, from);
    for (let i = unasked.length - 1; i >= 0; i--) {
      const zone = unasked[i] ?? [];
      if (countIn(zone[0]?.zone, home.holders, from) > most) continue;
      const refused: Holder[] = [];
      for (const to of zone) {
        if (!this.mayPass(home, from, to)) refused.push(to);
        else if (take(home, to)) return true;
      }
      if (refused.length > 0) unasked[i] = refused;
      else unasked.splice(i, 1);
    }
    return false;
  }
}

function countIn(zone: number | undefined, holders: readonly Holder[], without: Holder): number {
  let count = 0;
  for (const holder of holders) if (holder.zone === zone && holder !== without) count += 1;
  return count;
}
