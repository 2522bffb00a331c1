import type { Holding } from '../holding.js';
import type { Invariant, World } from '../world.js';

/**
 * A leader has every entry that was committed in an earlier term.
 *
 * Source: Ongaro & Ousterhout 2014, figure 3 and §5.4.3.
 */
export class LeaderCompleteness implements Invariant {
  readonly #world: World;
  readonly #checked = new Set<number>();

  constructor(world: World) {
    this.#world = world;
  }

  afterEvent({ id, raft, image }: Holding): void {
    if (raft?.role !== 'leader' || this.#checked.has(raft.term)) return;
    this.#checked.add(raft.term);
    for (const [i, { term }] of this.#world.committed.entries()) {
      const held = raft.termAt(i + 1) || image.log[i]?.term; // termAt() is 0 for a compacted entry
      if (term >= raft.term || held === term) continue;
      const told = `replica ${id} is leader in term ${raft.term} without committed entry ${i + 1} of term ${term}`;
      this.#world.fail('LeaderCompleteness', told);
      return;
    }
  }
}
