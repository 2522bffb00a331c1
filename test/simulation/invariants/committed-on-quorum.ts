import type { Configuration } from '../../../ts/raft/index.js';
import type { Head } from '../disk-image.js';
import type { Holding } from '../holding.js';
import type { Invariant, World } from '../world.js';

/** How many of the most recent configurations may define the quorum. */
const CONFS_MAX = 8;

/**
 * When an entry is first committed, it is durable on a quorum. No replica ever commits a different entry at its index.
 *
 * Source: Ongaro & Ousterhout 2014, §5.3 and §5.4; Ongaro 2014, §10.2.1 for durability; openraft `committed_on_quorum`,
 *         `committed_immutable`.
 */
export class CommittedOnQuorum implements Invariant {
  readonly #world: World;
  readonly #seen = new WeakMap<object, number>(); // the highest checked commit index, by Raft core

  readonly #confs: Configuration[] = [];

  constructor(world: World) {
    this.#world = world;
  }

  afterEvent(holding: Holding): void {
    const { raft } = holding;
    if (raft === null) return;
    let seen = this.#seen.get(raft) ?? 0;
    if (raft.commit <= seen) return;
    while (seen < raft.commit) {
      const entry = holding.image.log[seen];
      const term = raft.termAt(seen + 1); // 0 if compacted, and hence already written
      if (entry === undefined || (term !== 0 && entry.term !== term)) break; // it is submitted later in this turn
      this.#check(holding, entry);
      seen++;
    }
    this.#seen.set(raft, seen);
  }

  #check(holding: Holding, entry: Head): void {
    const { index, term, crc } = entry;
    const { committed } = this.#world;
    const known = committed[index - 1];
    if (known === undefined) this.#checkNew(holding, entry);
    else if (known.term !== term || known.crc !== crc) {
      const told = `replica ${holding.id} commits entry ${index} of term ${term}, but a different entry of term ${known.term} was committed there`;
      this.#world.fail('CommittedImmutable', told);
    }
  }

  /** Also accepts a quorum of a recent configuration, because the configuration may have changed since the commit. */
  #isEnough({ raft }: Holding, holders: readonly number[]): boolean {
    const conf = raft?.conf;
    if (conf !== undefined && conf !== this.#confs.at(-1)) this.#confs.push(conf);
    return this.#confs.slice(-CONFS_MAX).some((each) => each.voteResult((id) => holders.includes(id)) === 'won');
  }

  #checkNew(holding: Holding, entry: Head): void {
    const { holdings } = this.#world;
    const { index, term } = entry;
    // A disk that was lost after its acknowledgement still counts. A leader needs the votes of a quorum of intact
    // replicas, and one of those has the entry as long as only a minority of disks is lost.
    const holds = ({ image, lost }: Holding): boolean => image.holds(index, term) || lost?.holds(index, term) === true;
    const holders = holdings.filter(holds).map(({ id }) => id);
    if (!this.#isEnough(holding, holders)) {
      const where = holders.length === 0 ? 'no replica' : holders.join(', ');
      this.#world.fail('CommittedOnQuorum', `replica ${holding.id} commits entry ${index} of term ${term} without a quorum; it is durable on: ${where}`);
    }
    this.#world.commit(entry);
  }
}
