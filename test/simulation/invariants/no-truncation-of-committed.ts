import type { Submission } from '../disk-image.js';
import type { Holding } from '../holding.js';
import type { Invariant, World } from '../world.js';

/**
 * A committed entry is never overwritten or truncated on a disk that has it.
 *
 * Source: Ongaro & Ousterhout 2014, §5.4; for such bugs see RaftOS#26 and CCF#5674.
 */
export class NoTruncationOfCommitted implements Invariant {
  readonly #world: World;

  constructor(world: World) {
    this.#world = world;
  }

  onSubmit({ id, image }: Holding, { heads }: Submission): void {
    const { committed } = this.#world;
    for (const { index, term } of heads) {
      const known = committed[index - 1];
      if (known === undefined) return;
      if (known.term !== term && image.holds(index, known.term))
        this.#world.fail('NoTruncationOfCommitted', `replica ${id} overwrites committed entry ${index} of term ${known.term} with one of term ${term}`);
    }
    const [first] = heads;
    const last = heads.at(-1);
    const held = image.durable.length;
    if (first === undefined || last === undefined || last.index >= held) return;
    const lost = committed[last.index];
    if (lost !== undefined && image.holds(last.index + 1, lost.term))
      this.#world.fail('NoTruncationOfCommitted', `replica ${id} truncates committed entry ${last.index + 1} of term ${lost.term}`);
  }
}
