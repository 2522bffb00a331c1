import type { Holding } from '../holding.js';
import type { Invariant, World } from '../world.js';

/**
 * Replicas with the same applied index have the same state: data, sessions, cached results and revision. This also
 * holds across restarts.
 *
 * Source: Schneider 1990, state machine replication; openraft `state_machine_safety`, dragonboat's "SMs in sync".
 */
export class AppliedAlike implements Invariant {
  readonly #world: World;
  readonly #states = new Map<number, { readonly id: number; readonly digest: string }>(); // by applied index

  constructor(world: World) {
    this.#world = world;
  }

  deepCheck({ id, group, node: { storage }, raft }: Holding): void {
    if (storage === null || raft?.installing) return; // the state is incomplete during an install
    const { applied, digest } = storage.digest(group);
    const known = this.#states.get(applied);
    if (known === undefined) this.#states.set(applied, { id, digest });
    else if (known.digest !== digest)
      this.#world.fail('AppliedAlike', `replicas ${known.id} and ${id} have different states at applied index ${applied}`);
  }
}
