import type { Holding } from '../holding.js';
import type { Invariant, World } from '../world.js';

/**
 * Everything that the storage engine reports as durable has been synced, so it would survive a crash now.
 *
 * Source: safety rule 3 (durability notifications) in docs/design-safety.md; for such bugs see etcd-io/raft 437bcb8 and
 *         etcd#14370.
 */
export class DurableAsTold implements Invariant {
  readonly #world: World;

  constructor(world: World) {
    this.#world = world;
  }

  deepCheck({ id, group, node: { storage }, image }: Holding): void {
    if (storage === null) return;
    const { term, vote, last, lastTerm } = storage.durableLog(group);
    const wrong = image.differs(term, vote, last, lastTerm);
    if (wrong !== '') this.#world.fail('DurableAsTold', `if replica ${id} crashed now: ${wrong}`);
  }
}
