import type { GroupContext, Invariant } from '../group-checker.js';
import type { TrackedReplica } from '../tracked-replica.js';

/**
 * No consistency check reports a mismatch, unless the replica's data was altered. Any other report is either a
 * false alarm, or a divergence that `AppliedStateMatches` has missed between its samples.
 *
 * Source: false alarms after an interrupted compaction (etcd-io/etcd#15919), after files were deleted under a snapshot
 *         (tikv/tikv#12253), and from a failed digest that was compared as zeros (cockroachdb/cockroach#21295).
 */
export class NoFalseDivergence implements Invariant {
  readonly #context: GroupContext;

  constructor(context: GroupContext) {
    this.#context = context;
  }

  afterEvent({ id, node: host, runningReplica }: TrackedReplica): void {
    const { hasAlteredData, wasStoreEverDamaged, hasDiscardedForSpace } = host;
    const state = runningReplica?.damage.state;
    if (state?.kind === 'conflict' && !hasAlteredData)
      this.#context.fail('NoFalseDivergence', `replica ${id} stopped: ${state.description}`);
    // A rebuild would otherwise hide a bug that loses the store's data.
    if (state?.kind === 'missing' && !wasStoreEverDamaged && !hasDiscardedForSpace)
      this.#context.fail('NoFalseDivergence', `replica ${id} has lost its state, although no damage was injected`);
    const verdict = runningReplica?.conf.verdict;
    if (verdict === undefined || (verdict.diverged.length === 0 && !verdict.isDisputed)) return;
    const { replicas } = this.#context;
    const isFalselyMarked = replicas.some((other) => verdict.diverged.includes(other.id) && !other.mayHaveDiverged);
    if (isFalselyMarked || (verdict.isDisputed && !this.#context.mayBeDisputed))
      this.#context.fail('NoFalseDivergence', `replica ${id} has the verdict ${JSON.stringify(verdict)}`);
  }
}
