import type { Holding } from '../holding.js';
import { described, hex } from '../scope.js';
import type { Invariant, World } from '../world.js';

/**
 * Each replica's key range is the one that follows from the committed splits. A split moves keys from one group to
 * exactly one other, so every key is served by exactly one group.
 *
 * Source: native/core/src/store/split.rs; for such bugs see cockroachdb/cockroach#2944 and tikv/tikv#5852.
 */
export class EachKeyOnce implements Invariant {
  readonly #world: World;

  constructor(world: World) {
    this.#world = world;
  }

  deepCheck({ id, group, raft, node: { storage } }: Holding): void {
    const place = storage?.stateMachine.keyRange(group) ?? null;
    if (storage === null || place === null || raft?.installing) return;
    const applied = storage.stateMachine.appliedIndex(group);
    const there = described({ start: hex(place.start), end: hex(place.end), system: place.system });
    const wanted = described(this.#world.scopeAt(applied));
    if (there === wanted) return;
    this.#world.fail('EachKeyOnce', `replica ${id} has ${there} at applied index ${applied}; expected ${wanted}`);
  }
}
