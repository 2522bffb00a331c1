import type { LogStore } from '../../../ts/storage/index.js';
import type { GroupContext, Invariant } from '../group-checker.js';
import type { TrackedReplica } from '../tracked-replica.js';

/**
 * On every replica, compacted index <= applied index <= commit index <= last index. The index up to which the replica
 * has been told to apply (`applier.target`) does not exceed the commit index either. The log is never compacted past
 * the index up to which RocksDB has flushed the applied state.
 *
 * Source: openraft's `state_ordering` invariant; safety rule 5 (no compaction past the flushed index) in
 * docs/internals/safety-rules.md.
 */
export class IndexOrder implements Invariant {
  readonly #context: GroupContext;

  constructor(context: GroupContext) {
    this.#context = context;
  }

  afterEvent({ id, runningReplica }: TrackedReplica): void {
    if (runningReplica === null) return;
    const { firstIndex, commit, lastIndex } = runningReplica.inspect().raft;
    const { applied, target } = runningReplica.inspect().applier;
    // A replica that has lost its state has only its log, and applies nothing until it receives a snapshot.
    const continuesState = runningReplica.damage.state.kind === 'missing' ? applied === 0 : firstIndex - 1 <= applied;
    if (continuesState && applied <= commit && target <= commit && commit <= lastIndex) return;
    const indexes = `compacted ${firstIndex - 1}, applied ${applied} (target ${target}), commit ${commit}, last ${lastIndex}`;
    this.#context.fail('IndexOrder', `the indexes of replica ${id} are out of order: ${indexes}`);
  }

  /** Checks the flushed index. Called only periodically, because it is too expensive to run after every event. */
  deepCheck({ id, group, node: { storage } }: TrackedReplica): void {
    if (storage === null || storage.damage.record().missing.includes(group)) return;
    const compacted = storage.log.compactedIndex(group);
    const flushed = storage.stateMachine.flushedIndex(group);
    if (compacted <= flushed || this.#canReplaySplit(compacted, storage.log)) return;
    this.#context.fail(
      'IndexOrder',
      `replica ${id} compacted its log up to ${compacted}, but its store is flushed only up to ${flushed}`,
    );
  }

  /**
   * A group that was created by splitting a parent shard starts with its log compacted up to the index of the split
   * entry (`origin.index`), possibly before anything is flushed. Returns whether the log still starts there, and the
   * parent's log still has the split entry. Recovery can then rebuild the unflushed state by replaying that entry.
   */
  #canReplaySplit(compacted: number, log: LogStore): boolean {
    const { origin } = this.#context;
    return origin !== null && compacted === origin.index && log.compactedIndex(origin.parent) < origin.index;
  }
}
