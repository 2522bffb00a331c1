import type { TargetPlacement } from './target-placement.js';

/** The shards whose replica the placement planner (balance.ts) can move off one node. */
export class MoveCandidates implements Iterable<TargetPlacement> {
  readonly #placements: TargetPlacement[] = [];
  #cursor = 0;

  /**
   * Iterates backward over all shards, wrapping around and resuming where the previous iteration stopped. Shards that
   * the planner has just tried without success therefore come last.
   */
  *[Symbol.iterator](): Generator<TargetPlacement> {
    for (let remaining = this.#placements.length; remaining > 0; remaining--) {
      this.#cursor = (this.#cursor === 0 ? this.#placements.length : this.#cursor) - 1;
      const placement = this.#placements[this.#cursor];
      if (placement !== undefined) yield placement;
    }
  }

  find(predicate: (placement: TargetPlacement) => boolean): TargetPlacement | undefined {
    for (const placement of this) if (predicate(placement)) return placement;
    return undefined;
  }

  add(placement: TargetPlacement): void {
    this.#placements.push(placement);
  }

  /** Removes a shard. This takes constant time for the shard at which the last iteration stopped. */
  remove(placement: TargetPlacement): void {
    const index = this.#placements[this.#cursor] === placement ? this.#cursor : this.#placements.indexOf(placement);
    const last = this.#placements.pop();
    if (last !== undefined && last !== placement) this.#placements[index] = last;
  }
}
