import type { CandidateNode } from './candidate-nodes.js';
import type { TargetPlacement } from './target-placement.js';

/**
 * The shards whose replica or leadership the placement planner (balance.ts) can move off one node. Each shard is
 * represented by its `TargetPlacement`, its planned nodes and leader.
 */
export class MoveCandidates implements Iterable<TargetPlacement> {
  readonly #targets: TargetPlacement[] = [];
  #cursor = 0;

  /**
   * Iterates backward over all shards, wrapping around and resuming where the previous iteration stopped. Shards that
   * the planner has just tried without success therefore come last.
   */
  *[Symbol.iterator](): Generator<TargetPlacement> {
    for (let remaining = this.#targets.length; remaining > 0; remaining--) {
      this.#cursor = (this.#cursor === 0 ? this.#targets.length : this.#cursor) - 1;
      const target = this.#targets[this.#cursor];
      if (target !== undefined) yield target;
    }
  }

  find(predicate: (target: TargetPlacement) => boolean): TargetPlacement | undefined {
    for (const target of this) if (predicate(target)) return target;
    return undefined;
  }

  add(target: TargetPlacement): void {
    this.#targets.push(target);
  }

  /** Removes a shard. This takes constant time for the shard at which the last iteration stopped. */
  remove(target: TargetPlacement): void {
    const index = this.#targets[this.#cursor] === target ? this.#cursor : this.#targets.indexOf(target);
    const last = this.#targets.pop();
    if (last !== undefined && last !== target) this.#targets[index] = last;
  }
}

export class MoveCandidatesByNode {
  readonly #byNode = new Map<CandidateNode, MoveCandidates>();

  forNode(node: CandidateNode): MoveCandidates {
    const existing = this.#byNode.get(node);
    if (existing !== undefined) return existing;
    const candidates = new MoveCandidates();
    this.#byNode.set(node, candidates);
    return candidates;
  }
}
