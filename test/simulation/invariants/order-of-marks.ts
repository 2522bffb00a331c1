import type { LogStore } from '../../../ts/storage/index.js';
import type { Holding } from '../holding.js';
import type { Invariant, World } from '../world.js';

/**
 * Compacted index <= applied index <= commit index <= last index, and the log is never compacted past the store's
 * flushed index.
 *
 * Source: openraft `state_ordering`; safety rule 5 (no compaction past the flushed index) in docs/design-safety.md.
 */
export class OrderOfMarks implements Invariant {
  readonly #world: World;

  constructor(world: World) {
    this.#world = world;
  }

  afterEvent({ id, core }: Holding): void {
    if (core === null) return;
    const { firstIndex, commit, lastIndex } = core.raft;
    const { applied, target } = core.applier;
    if (firstIndex - 1 <= applied && applied <= commit && target <= commit && commit <= lastIndex) return;
    const marks = `compacted ${firstIndex - 1}, applied ${applied} (target ${target}), commit ${commit}, last ${lastIndex}`;
    this.#world.fail('OrderOfMarks', `the indexes of replica ${id} are out of order: ${marks}`);
  }

  deepCheck({ id, group, node: { storage } }: Holding): void {
    if (storage === null) return;
    const compacted = storage.log.compactedIndex(group);
    const flushed = storage.stateMachine.flushedIndex(group);
    if (compacted <= flushed || this.#canBeMadeAgain(compacted, storage.log)) return;
    this.#world.fail('OrderOfMarks', `replica ${id} compacted its log up to ${compacted}, but its store is flushed only up to ${flushed}`);
  }

  /** Returns whether the log starts at the group's split, and the parent's log still has the split entry to replay. */
  #canBeMadeAgain(compacted: number, log: LogStore): boolean {
    const { origin } = this.#world;
    return origin !== null && compacted === origin.index && log.compactedIndex(origin.parent) < origin.index;
  }
}
