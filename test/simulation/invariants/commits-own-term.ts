import type { GroupContext, Invariant } from '../group-checker.js';
import type { TrackedReplica } from '../tracked-replica.js';

/**
 * A leader advances the commit index only to an entry of its own term. Older entries are committed indirectly.
 *
 * Source: Ongaro & Ousterhout 2014, §5.4.2 and figure 8; LogCabin#44.
 */
export class CommitsOwnTerm implements Invariant {
  readonly #context: GroupContext;
  /**
   * For each Raft core, its commit index at the last check and the term that it led then, or 0 if it was not the
   * leader.
   */
  readonly #previous = new WeakMap<object, { term: number; commit: number }>();

  constructor(context: GroupContext) {
    this.#context = context;
  }

  afterEvent({ id, raft }: TrackedReplica): void {
    if (raft === null) return;
    const previous = this.#previous.get(raft);
    const { role, term, commit } = raft;
    if (previous === undefined) {
      this.#previous.set(raft, { term: role === 'leader' ? term : 0, commit });
      return;
    }
    // Only advances within the same leadership count: the commit index at the election came from an earlier leader.
    if (role === 'leader' && previous.term === term && commit > previous.commit && raft.termAt(commit) !== term)
      this.#context.fail(
        'CommitsOwnTerm',
        `replica ${id}, leader in term ${term}, commits up to entry ${commit}, which has an earlier term`,
      );
    previous.commit = commit;
    previous.term = role === 'leader' ? term : 0;
  }
}
