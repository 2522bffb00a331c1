import type { Holding } from '../holding.js';
import type { Invariant, World } from '../world.js';

/**
 * A replica applies only entries that are committed and locally durable, so all replicas apply the same entry at an
 * index.
 *
 * Source: Ongaro & Ousterhout 2014, figure 3 and §5.4.3; safety rule 4 (applied <= min(commit, durable)) in
 *         docs/design-safety.md.
 */
export class StateMachineSafety implements Invariant {
  readonly #world: World;
  readonly #seen = new WeakMap<object, number>();

  constructor(world: World) {
    this.#world = world;
  }

  afterEvent({ id, core, image }: Holding): void {
    if (core === null) return;
    const { applier } = core;
    const from = this.#seen.get(applier) ?? 0;
    const to = Math.max(applier.target, applier.applied);
    if (to <= from) return;
    this.#seen.set(applier, to);
    for (let index = from + 1; index <= to; index++) {
      const known = this.#world.committed[index - 1];
      const entry = image.durable[index - 1];
      if (known === undefined) this.#world.fail('StateMachineSafety', `replica ${id} applies entry ${index}, which is not committed`);
      else if (entry === undefined)
        this.#world.fail('StateMachineSafety', `replica ${id} applies entry ${index}, which is not locally durable`);
      else if (entry.term !== known.term || entry.crc !== known.crc)
        this.#world.fail('StateMachineSafety', `replica ${id} applies entry ${index} of term ${entry.term}, which differs from the committed entry of term ${known.term}`);
    }
  }
}
