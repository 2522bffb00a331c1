import type { Holding } from '../holding.js';
import type { Invariant, World } from '../world.js';

/**
 * A term has at most one leader.
 *
 * Source: Ongaro & Ousterhout 2014, figure 3 and §5.2.
 */
export class ElectionSafety implements Invariant {
  readonly #world: World;
  readonly #leaders = new Map<number, number>(); // term to leader id

  constructor(world: World) {
    this.#world = world;
  }

  afterEvent({ id, raft }: Holding): void {
    if (raft?.role !== 'leader') return;
    const known = this.#leaders.get(raft.term);
    if (known === undefined) this.#leaders.set(raft.term, id);
    else if (known !== id) this.#world.fail('ElectionSafety', `replicas ${known} and ${id} are both leader in term ${raft.term}`);
  }
}
