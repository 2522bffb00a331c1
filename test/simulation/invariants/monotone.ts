import type { Holding } from '../holding.js';
import type { Invariant, World } from '../world.js';

interface Marks {
  term: number;
  commit: number;
  applied: number;
  first: number;
}

/**
 * The term, commit index, applied index and first log index never decrease during the lifetime of a process.
 *
 * Source: Ongaro & Ousterhout 2014, figure 2; openraft `monotonic_*`; for such a bug see NATS#5975.
 */
export class Monotone implements Invariant {
  readonly #world: World;
  readonly #marks = new WeakMap<object, Marks>();

  constructor(world: World) {
    this.#world = world;
  }

  afterEvent({ id, core }: Holding): void {
    if (core === null) return;
    const { raft } = core;
    const { term, commit, firstIndex } = raft;
    const { applied } = core.applier;
    const before = this.#marks.get(raft);
    if (before === undefined) {
      this.#marks.set(raft, { term, commit, applied, first: firstIndex });
      return;
    }
    if (term < before.term) this.#tell(id, 'term', before.term, term);
    if (commit < before.commit) this.#tell(id, 'commit index', before.commit, commit);
    if (applied < before.applied) this.#tell(id, 'applied index', before.applied, applied);
    if (firstIndex < before.first) this.#tell(id, 'first index', before.first, firstIndex);
    before.term = term;
    before.commit = commit;
    before.applied = applied;
    before.first = firstIndex;
  }

  #tell(id: number, what: string, before: number, now: number): void {
    this.#world.fail('Monotone', `the ${what} of replica ${id} decreased from ${before} to ${now}`);
  }
}
