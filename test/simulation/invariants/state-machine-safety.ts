import type { GroupContext, Invariant } from '../group-checker.js';
import type { TrackedReplica } from '../tracked-replica.js';

/**
 * A replica applies only entries that are committed and locally durable, so all replicas apply the same entry at an
 * index. The check extends to `applier.target`, the highest index that the replica has allowed itself to apply.
 *
 * Source: Ongaro & Ousterhout 2014, figure 3 and §5.4.3; safety rule 4 (applied <= min(commit, durable)) in
 *         docs/internals/safety-rules.md.
 */
export class StateMachineSafety implements Invariant {
  readonly #context: GroupContext;
  readonly #checkedIndex = new WeakMap<object, number>();

  constructor(context: GroupContext) {
    this.#context = context;
  }

  afterEvent({ id, runningReplica, image }: TrackedReplica): void {
    if (runningReplica === null) return;
    const { applier } = runningReplica.inspect();
    const from = this.#checkedIndex.get(applier) ?? 0;
    const to = Math.max(applier.target, applier.applied);
    if (to <= from) return;
    this.#checkedIndex.set(applier, to);
    for (let index = from + 1; index <= to; index++) {
      const committed = this.#context.committed[index - 1];
      // `image` is the simulator's model of the replica's disk.
      const entry = image.durable[index - 1];
      if (committed === undefined)
        this.#context.fail('StateMachineSafety', `replica ${id} applies entry ${index}, which is not committed`);
      else if (entry === undefined)
        this.#context.fail('StateMachineSafety', `replica ${id} applies entry ${index}, which is not locally durable`);
      else if (entry.term !== committed.term || entry.crc !== committed.crc)
        this.#context.fail(
          'StateMachineSafety',
          `replica ${id} applies entry ${index} of term ${entry.term}, which differs from the committed entry of term ${committed.term}`,
        );
    }
  }
}
