import type { RecoveredLog } from '../disk-image.js';
import type { GroupContext, Invariant } from '../group-checker.js';
import type { TrackedReplica } from '../tracked-replica.js';

/**
 * After a crash, a replica recovers its durable state plus a prefix of its pending writes, and nothing else. Its peers
 * rely on its vote and its entries.
 *
 * Source: Ongaro & Ousterhout 2014, figure 2, "persistent state"; for such bugs see hashicorp/raft#661 and etcd#6378.
 */
export class RecoveredAsWritten implements Invariant {
  readonly #context: GroupContext;

  constructor(context: GroupContext) {
    this.#context = context;
  }

  onRecovered(replica: TrackedReplica, recovered: RecoveredLog | null): void {
    // `recovered` is null if the disk has no state for the group. `termRuns` lists the first index of each term.
    const empty = { term: 0, vote: 0, commit: 0, lastIndex: 0, compactedIndex: 0, compactedTerm: 0 };
    // `image`, the simulator's model of the disk, checks the recovered state and then adopts it. '' means that it
    // matches.
    const log = recovered ?? { ...empty, termRuns: new Float64Array(0) };
    const error = replica.image.checkAndReset(log, replica.node.storeCondition.hasDamagedFile);
    if (error !== '') this.#context.fail('RecoveredAsWritten', `after a restart of replica ${replica.id}: ${error}`);
  }
}
