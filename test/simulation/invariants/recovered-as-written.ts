import type { Recovered } from '../disk-image.js';
import type { Holding } from '../holding.js';
import type { Invariant, World } from '../world.js';

/**
 * After a crash, a replica recovers its durable state plus a prefix of its pending writes, and nothing else. Its peers
 * rely on its vote and its entries. Only a disk with bit rot may have less, and recovery must then report corruption.
 *
 * Source: Ongaro & Ousterhout 2014, figure 2, "persistent state"; for such bugs see hashicorp/raft#661 and etcd#6378.
 */
export class RecoveredAsWritten implements Invariant {
  readonly #world: World;

  constructor(world: World) {
    this.#world = world;
  }

  started(holding: Holding, recovered: Recovered | null): void {
    const nothing = { term: 0, vote: 0, commit: 0, lastIndex: 0, compactedIndex: 0, compactedTerm: 0 };
    const wrong = holding.image.restart(recovered ?? { ...nothing, termRuns: new Float64Array(0) });
    if (wrong !== '') this.#world.fail('RecoveredAsWritten', `after a restart of replica ${holding.id}: ${wrong}`);
  }
}
