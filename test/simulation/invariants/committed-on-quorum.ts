import type { RaftConfiguration } from '../../../ts/raft/index.js';
import type { EntryHeader } from '../disk-image.js';
import type { GroupContext, Invariant } from '../group-checker.js';
import type { TrackedReplica } from '../tracked-replica.js';

/** How many of the most recent configurations `#isQuorum` tries. */
const RECENT_CONFS_MAX = 8;

/**
 * When an entry is first committed, it is durable on a quorum. No replica ever commits a different entry at its index.
 *
 * Durability is judged by each replica's `image`, the simulator's model of its disk, with entry `index` at `index - 1`.
 * This invariant also builds the group's committed log (`context.committed`), which other invariants read.
 *
 * Source: Ongaro & Ousterhout 2014, §5.3 and §5.4; Ongaro 2014, §10.2.1 for durability; openraft `committed_on_quorum`,
 *         `committed_immutable`.
 */
export class CommittedOnQuorum implements Invariant {
  readonly #context: GroupContext;
  readonly #checkedIndex = new WeakMap<object, number>(); // the highest commit index checked so far, by `RaftNode`

  /** The group's configurations, in the order in which this check saw them. */
  readonly #confs: RaftConfiguration[] = [];

  constructor(context: GroupContext) {
    this.#context = context;
  }

  /** Called after each simulation event. Checks the entries that the replica has committed since the last call. */
  afterEvent(replica: TrackedReplica): void {
    const { raft } = replica;
    if (raft === null) return;
    let checked = this.#checkedIndex.get(raft) ?? 0;
    if (raft.commit <= checked) return;
    while (checked < raft.commit) {
      const entry = replica.image.log[checked];
      const term = raft.termAt(checked + 1); // 0 if the entry was compacted
      if (entry === undefined || (term !== 0 && entry.term !== term)) break; // not in the image yet, so check it later
      this.#check(replica, entry);
      checked++;
    }
    this.#checkedIndex.set(raft, checked);
  }

  #check(replica: TrackedReplica, entry: EntryHeader): void {
    const { index, term, crc } = entry;
    const { committed } = this.#context;
    const expected = committed[index - 1];
    if (expected === undefined) this.#checkNewlyCommitted(replica, entry);
    else if (expected.term !== term || expected.crc !== crc) {
      const message = `replica ${replica.id} commits entry ${index} of term ${term}, but a different entry of term ${expected.term} was committed there`;
      this.#context.fail('CommittedImmutable', message);
    }
  }

  /**
   * Returns whether the replica ids in `holders` are a quorum of the replica's current configuration or of a recent
   * one, because the configuration may have changed since the commit. Also records the current one in `#confs`.
   */
  #isQuorum({ raft }: TrackedReplica, holders: readonly number[]): boolean {
    const conf = raft?.conf;
    if (conf !== undefined && conf !== this.#confs.at(-1)) this.#confs.push(conf);
    return this.#confs
      .slice(-RECENT_CONFS_MAX)
      .some((recent) => recent.voteResult((id) => holders.includes(id)) === 'won');
  }

  #checkNewlyCommitted(replica: TrackedReplica, entry: EntryHeader): void {
    const { replicas } = this.#context;
    const { index, term } = entry;
    // A replica that acknowledged the entry and then lost its disk still counts, with the disk's former contents
    // (`lostImage`). That is safe because the simulator destroys only a minority of the disks. A new leader needs the
    // votes of a quorum of intact replicas, and one of those has the entry.
    const hasDurable = ({ image, lostImage }: TrackedReplica): boolean =>
      image.hasDurable(index, term) || lostImage?.hasDurable(index, term) === true;
    const holders = replicas.filter(hasDurable).map(({ id }) => id);
    if (!this.#isQuorum(replica, holders)) {
      const holderList = holders.length === 0 ? 'no replica' : holders.join(', ');
      this.#context.fail(
        'CommittedOnQuorum',
        `replica ${replica.id} commits entry ${index} of term ${term} without a quorum; it is durable on: ${holderList}`,
      );
    }
    // Appends the entry to `context.committed`.
    this.#context.commit(entry);
  }
}
