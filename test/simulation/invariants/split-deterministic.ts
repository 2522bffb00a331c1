import type { SplitChild } from '../../../ts/storage/index.js';
import type { GroupContext, Invariant } from '../group-checker.js';
import { hex } from '../shard-range.js';
import type { TrackedReplica } from '../tracked-replica.js';

/**
 * A shard split creates the same child group on every node: at the same log entry, with the same members and the same
 * initial revision (write counter). Otherwise two disjoint quorums could each elect a leader.
 *
 * Source: ts/multiraft/shards/splits.ts.
 */
export class SplitDeterministic implements Invariant {
  readonly #context: Pick<GroupContext, 'fail'>;
  readonly #children = new Map<number, string>(); // serialized, by group id

  constructor(context: Pick<GroupContext, 'fail'>) {
    this.#context = context;
  }

  onSplit({ id }: TrackedReplica, { group, conf, ...child }: SplitChild): void {
    const actual = JSON.stringify({ ...child, conf: hex(conf) });
    const expected = this.#children.get(group);
    if (expected === undefined) this.#children.set(group, actual);
    else if (expected !== actual)
      this.#context.fail(
        'SplitDeterministic',
        `group ${group} starts as ${actual} on replica ${id}, but as ${expected} on another`,
      );
  }
}
