import type { Holding } from '../holding.js';
import type { Invariant, World } from '../world.js';

/**
 * A leader advances the commit index only to an entry of its own term. Older entries are committed indirectly.
 *
 * Source: Ongaro & Ousterhout 2014, §5.4.2 and figure 8; LogCabin#44.
 */
export class OwnTermCounting implements Invariant {
  readonly #world: World;
  readonly #commits = new WeakMap<object, { term: number; commit: number }>();

  constructor(world: World) {
    this.#world = world;
  }

  afterEvent({ id, raft }: Holding): void {
    if (raft === null) return;
    const before = this.#commits.get(raft);
    const { role, term, commit } = raft;
    if (before === undefined) {
      this.#commits.set(raft, { term: role === 'leader' ? term : 0, commit });
      return;
    }
    // Only advances within the same leadership count: the commit index at the election came from an earlier leader.
    if (role === 'leader' && before.term === term && commit > before.commit && raft.termAt(commit) !== term)
      this.#world.fail('OwnTermCounting', `replica ${id}, leader in term ${term}, commits up to entry ${commit}, which has an earlier term`);
    before.commit = commit;
    before.term = role === 'leader' ? term : 0;
  }
}
