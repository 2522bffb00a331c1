import type { RecoveredLog } from '../disk-image.js';
import type { GroupContext, Invariant } from '../group-checker.js';
import type { TrackedReplica } from '../tracked-replica.js';

/**
 * A replica that restarts with a corrupt or rolled-back log receives the lost entries again from its peers (log
 * repair). The repair must not end before the replica has every entry that it had acknowledged and that was committed
 * at the restart. `lostImage` models its disk before the loss, and `image` its disk now.
 *
 * Source: the safety argument in ts/multiraft/membership/repair.ts; for such bugs see Alagappan et al. 2018,
 *         "Protocol-Aware Recovery".
 */
export class LogRepairComplete implements Invariant {
  readonly #context: GroupContext;
  // The group's commit index when the replica's repair began.
  readonly #requiredIndex = new Map<TrackedReplica, number>();

  constructor(context: GroupContext) {
    this.#context = context;
  }

  /** Called when the replica's node has opened its disk at startup. */
  onRecovered(replica: TrackedReplica, _: RecoveredLog | null): void {
    // The simulator keeps `node.repairing` true from a restart with a corrupt or rolled-back log until the repair ends.
    if (!replica.node.repairing) this.#requiredIndex.delete(replica);
    else if (!this.#requiredIndex.has(replica)) this.#requiredIndex.set(replica, this.#context.committed.length);
  }

  /** Called after every simulated event on the replica's node. Performs the check once the repair has ended. */
  afterEvent(replica: TrackedReplica): void {
    const requiredIndex = this.#requiredIndex.get(replica);
    const { image, lostImage, id, node } = replica;
    // The repair has ended once the node is running (`multiRaft` is not null), has noticed if its data directory was
    // rolled back to an older copy, and no longer reports a repair.
    const { multiRaft, hasUndetectedRollback } = node;
    if (requiredIndex === undefined || lostImage === null || multiRaft === null || hasUndetectedRollback) return;
    this.#requiredIndex.delete(replica);
    for (let index = 1; index <= requiredIndex; index++) {
      const term = this.#context.committed[index - 1]?.term ?? 0;
      if (!lostImage.hasDurable(index, term) || image.hasDurable(index, term)) continue;
      this.#context.fail(
        'LogRepairComplete',
        `replica ${id} finished log repair without entry ${index} of term ${term}, which it had acknowledged`,
      );
      return;
    }
  }
}
