import type { GroupContext, Invariant } from '../group-checker.js';
import type { TrackedReplica } from '../tracked-replica.js';

/**
 * Everything that the storage engine reports as durable has been synced, so it would survive a crash now. Periodically
 * compares the log that is really synced (`durableLog`) with `image`, the simulator's record of what was reported as
 * durable.
 *
 * Source: safety rule 3 (a durability notification names the exact entry that it covers) in
 *         docs/internals/safety-rules.md; for such bugs see etcd-io/raft commit 437bcb8 and etcd#14370.
 */
export class DurableAsReported implements Invariant {
  readonly #context: GroupContext;

  constructor(context: GroupContext) {
    this.#context = context;
  }

  deepCheck({ id, group, node: { storage }, image }: TrackedReplica): void {
    if (storage === null) return;
    const { term, vote, last, lastTerm } = storage.durableLog(group);
    const error = image.checkDurableState(term, vote, last, lastTerm);
    if (error !== '') this.#context.fail('DurableAsReported', `if replica ${id} crashed now: ${error}`);
  }
}
