import type { Submission } from '../disk-image.js';
import type { Holding } from '../holding.js';
import type { Invariant, World } from '../world.js';

const INDEXES = 2 ** 30;

/**
 * Entries with the same index and term have the same bytes, and their predecessors have the same term. Terms never
 * decrease along a log.
 *
 * Source: Ongaro & Ousterhout 2014, figure 3 and §5.3.
 */
export class LogMatching implements Invariant {
  readonly #world: World;
  readonly #entries = new Map<number, { readonly before: number; readonly crc: number }>();

  constructor(world: World) {
    this.#world = world;
  }

  onSubmit({ id, image }: Holding, { heads }: Submission): void {
    for (const { index, term, crc } of heads) {
      const before = image.log[index - 2]?.term ?? 0; // the image already includes this submission
      if (before > term) this.#world.fail('LogMatching', `replica ${id} writes entry ${index} of term ${term} after one of term ${before}`);
      const known = this.#entries.get(term * INDEXES + index);
      if (known === undefined) this.#entries.set(term * INDEXES + index, { before, crc });
      else if (known.before !== before || known.crc !== crc)
        this.#world.fail('LogMatching', `replica ${id} writes a different entry ${index} of term ${term} than was written before`);
    }
  }
}
