import type { GroupContext, Invariant } from '../group-checker.js';
import type { TrackedReplica } from '../tracked-replica.js';

/**
 * A leader has every entry that was committed in an earlier term.
 *
 * Source: Ongaro & Ousterhout 2014, figure 3 and §5.4.3.
 */
export class LeaderCompleteness implements Invariant {
  readonly #context: GroupContext;
  readonly #checkedTerms = new Set<number>();

  constructor(context: GroupContext) {
    this.#context = context;
  }

  afterEvent({ id, raft, image }: TrackedReplica): void {
    if (raft?.role !== 'leader' || this.#checkedTerms.has(raft.term)) return;
    this.#checkedTerms.add(raft.term);
    for (const [i, { term }] of this.#context.committed.entries()) {
      // termAt() is 0 for a compacted entry. `image`, the simulator's model of the disk, keeps those entries.
      const localTerm = raft.termAt(i + 1) || image.log[i]?.term;
      if (term >= raft.term || localTerm === term) continue;
      const message = `replica ${id} is leader in term ${raft.term} without committed entry ${i + 1} of term ${term}`;
      this.#context.fail('LeaderCompleteness', message);
      return;
    }
  }
}
