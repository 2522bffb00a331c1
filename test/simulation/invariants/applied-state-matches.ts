import type { GroupContext, Invariant } from '../group-checker.js';
import type { TrackedReplica } from '../tracked-replica.js';

/**
 * Replicas with the same applied index have the same state: data, client sessions, the results kept for retries, and
 * the revision counter. This also holds across restarts.
 *
 * Source: Schneider 1990, state machine replication; openraft `state_machine_safety`, dragonboat's "SMs in sync".
 */
export class AppliedStateMatches implements Invariant {
  readonly #context: GroupContext;
  readonly #states = new Map<number, { readonly id: number; readonly digest: string }>(); // by applied index

  constructor(context: GroupContext) {
    this.#context = context;
  }

  /** Called periodically, because the check is too expensive to run after every event. */
  deepCheck({
    id,
    group,
    node: { storage, hasDamagedStore },
    isInstallingSnapshot,
    mayHaveDiverged,
  }: TrackedReplica): void {
    if (mayHaveDiverged || hasDamagedStore) return;
    if (storage === null || isInstallingSnapshot) return; // the state is incomplete during an installation
    const state = storage.digest(group);
    if (state === null) return;
    const { applied, digest } = state;
    const expected = this.#states.get(applied);
    if (expected === undefined) this.#states.set(applied, { id, digest });
    else if (expected.digest !== digest)
      this.#context.fail(
        'AppliedStateMatches',
        `replicas ${expected.id} and ${id} have different states at applied index ${applied}`,
      );
  }
}
