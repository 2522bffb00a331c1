import type { GroupContext, Invariant } from '../group-checker.js';
import { formatRange, hex } from '../shard-range.js';
import type { TrackedReplica } from '../tracked-replica.js';

/**
 * Each replica's key range is the one that follows from the committed shard splits. A split moves keys from one group
 * to exactly one other, so every key is served by exactly one group. A range's `system` flag means that the group holds
 * only cluster metadata.
 *
 * Source: native/core/src/store/shard/split.rs; for such bugs see cockroachdb/cockroach#2944 and tikv/tikv#5852.
 */
export class RangeMatchesSplits implements Invariant {
  readonly #context: GroupContext;

  constructor(context: GroupContext) {
    this.#context = context;
  }

  deepCheck({ id, group, isInstallingSnapshot, node: { storage } }: TrackedReplica): void {
    const keyRange = storage?.stateMachine.keyRange(group) ?? null;
    if (storage === null || keyRange === null || isInstallingSnapshot) return;
    const applied = storage.stateMachine.appliedIndex(group);
    const actual = formatRange({ start: hex(keyRange.start), end: hex(keyRange.end), system: keyRange.system });
    const expected = formatRange(this.#context.rangeAt(applied));
    if (actual === expected) return;
    this.#context.fail(
      'RangeMatchesSplits',
      `replica ${id} has ${actual} at applied index ${applied}; expected ${expected}`,
    );
  }
}
