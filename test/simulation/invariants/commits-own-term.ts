import type { GroupContext, Invariant } from '../group-checker.js';
import type { TrackedReplica } from '../tracked-replica.js';

/**
 * A leader advances the commit index only to an entry of its own term. Older entries are committed indirectly.
 *
 * Source: Ongaro & Ousterhout 2014, §5.4.2 and figure 8; LogCabin#44.
 */
export class CommitsOwnTerm implements Invariant {
  readonly #context: GroupContext;
  /** For each Raft instance, as of the last check: its commit index, and its term if it was the leader, or else 0. */
  readonly #previous = new WeakMap<object, { ledTerm: number; commit: number }>();

  constructor(context: GroupContext) {
    this.#context = context;
  }

  afterEvent({ id, raft }: TrackedReplica): void {
    if (raft === null) return;
    const previous = this.#previous.get(raft);
    const { role, term, commit } = raft;
    if (previous === undefined) {
      this.#previous.set(raft, { ledTerm: role === 'leader' ? term : 0, commit });
      return;
    }
    // Only advances within the same leadership count: the commit index at the election came from an earlier leader.
    if (role === 'leader' && previous.ledTerm === term && commit > previous.commit && raft.termAt(commit) !== term)
      this.#context.fail(
        'CommitsOwnTerm',
        `replica ${id}, leader in term ${term}, commits up to entry ${commit}, which has an earlier term`,
      );
    previous.commit = commit;
    previous.ledTerm = role === 'leader' ? term : 0;
  }
}
