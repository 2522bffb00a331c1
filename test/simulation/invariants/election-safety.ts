import type { GroupContext, Invariant } from '../group-checker.js';
import type { TrackedReplica } from '../tracked-replica.js';

/**
 * A term has at most one leader.
 *
 * Source: Ongaro & Ousterhout 2014, figure 3 and §5.2.
 */
export class ElectionSafety implements Invariant {
  readonly #context: GroupContext;
  readonly #leaders = new Map<number, number>(); // term to leader id

  constructor(context: GroupContext) {
    this.#context = context;
  }

  afterEvent({ id, raft }: TrackedReplica): void {
    if (raft?.role !== 'leader') return;
    const existingLeader = this.#leaders.get(raft.term);
    if (existingLeader === undefined) this.#leaders.set(raft.term, id);
    else if (existingLeader !== id)
      this.#context.fail('ElectionSafety', `replicas ${existingLeader} and ${id} are both leader in term ${raft.term}`);
  }
}
