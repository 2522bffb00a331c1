import type { Recovered } from '../disk-image.js';
import type { Holding } from '../holding.js';
import type { Invariant, World } from '../world.js';

/**
 * Log repair ends only when the replica again has every entry that it had acknowledged and that was committed when it
 * restarted with a corrupt or rolled-back log.
 *
 * Source: the safety argument in ts/host/members/repair.ts; for such bugs see Alagappan et al. 2018, "Protocol-Aware
 *         Recovery".
 */
export class GivenBack implements Invariant {
  readonly #world: World;
  readonly #owed = new Map<Holding, number>(); // the commit index when the repair began

  constructor(world: World) {
    this.#world = world;
  }

  started(holding: Holding, _: Recovered | null): void {
    if (!holding.node.repairing) this.#owed.delete(holding);
    else if (!this.#owed.has(holding)) this.#owed.set(holding, this.#world.committed.length);
  }

  afterEvent(holding: Holding): void {
    const owed = this.#owed.get(holding);
    const { image, lost, id, node } = holding;
    const { host, unaware } = node;
    if (owed === undefined || lost === null || host === null || host.isRepairingLog || unaware) return;
    this.#owed.delete(holding);
    for (let index = 1; index <= owed; index++) {
      const term = this.#world.committed[index - 1]?.term ?? 0;
      if (!lost.holds(index, term) || image.holds(index, term)) continue;
      this.#world.fail(
        'GivenBack',
        `replica ${id} finished log repair without entry ${index} of term ${term}, which it had acknowledged`,
      );
      return;
    }
  }
}
