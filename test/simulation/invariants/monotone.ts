import type { GroupContext, Invariant } from '../group-checker.js';
import type { TrackedReplica } from '../tracked-replica.js';

interface Counters {
  term: number;
  commit: number;
  applied: number;
  firstIndex: number;
}

/**
 * A replica's term, commit index, applied index and first log index never decrease until the replica is restarted.
 *
 * Source: Ongaro & Ousterhout 2014, figure 2; openraft's `monotonic_*` invariants. NATS issue 5975 is an example of
 * such a bug.
 */
export class Monotone implements Invariant {
  readonly #context: GroupContext;
  /** The values at the last check, by `RaftNode`. A restart creates a new one, and so starts afresh. */
  readonly #previous = new WeakMap<object, Counters>();

  constructor(context: GroupContext) {
    this.#context = context;
  }

  afterEvent({ id, runningReplica }: TrackedReplica): void {
    if (runningReplica === null) return;
    const { raft } = runningReplica.inspect();
    const { term, commit, firstIndex } = raft;
    const previous = this.#previous.get(raft);
    // The snapshot that replaces a lost state must not be older than that state.
    const isMissing = runningReplica.damage.state.kind === 'missing';
    const applied = isMissing ? (previous?.applied ?? 0) : runningReplica.inspect().applier.applied;
    if (previous === undefined) {
      this.#previous.set(raft, { term, commit, applied, firstIndex });
      return;
    }
    if (term < previous.term) this.#reportDecrease(id, 'term', previous.term, term);
    if (commit < previous.commit) this.#reportDecrease(id, 'commit index', previous.commit, commit);
    if (applied < previous.applied) this.#reportDecrease(id, 'applied index', previous.applied, applied);
    if (firstIndex < previous.firstIndex) this.#reportDecrease(id, 'first index', previous.firstIndex, firstIndex);
    previous.term = term;
    previous.commit = commit;
    previous.applied = applied;
    previous.firstIndex = firstIndex;
  }

  #reportDecrease(id: number, name: string, previous: number, current: number): void {
    this.#context.fail('Monotone', `the ${name} of replica ${id} decreased from ${previous} to ${current}`);
  }
}
