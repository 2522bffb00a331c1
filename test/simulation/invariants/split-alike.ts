import type { SplitChild } from '../../../ts/storage/index.js';
import type { Holding } from '../holding.js';
import { hex } from '../scope.js';
import type { Invariant, World } from '../world.js';

/**
 * A split creates the same child on every node: at the same entry, with the same members and revisions. Otherwise two
 * disjoint quorums could each elect a leader.
 *
 * Source: ts/host/shards/splits.ts.
 */
export class SplitAlike implements Invariant {
  readonly #world: Pick<World, 'fail'>;
  readonly #births = new Map<number, string>(); // serialized, by group id

  constructor(world: Pick<World, 'fail'>) {
    this.#world = world;
  }

  born({ id }: Holding, { group, conf, ...birth }: SplitChild): void {
    const told = JSON.stringify({ ...birth, conf: hex(conf) });
    const known = this.#births.get(group);
    if (known === undefined) this.#births.set(group, told);
    else if (known !== told)
      this.#world.fail('SplitAlike', `group ${group} starts as ${told} on replica ${id}, but as ${known} on another`);
  }
}
