import type { GroupContext, Invariant } from '../group-checker.js';
import type { TrackedReplica } from '../tracked-replica.js';

/**
 * A read's index covers every entry that any replica had committed when the read was requested.
 *
 * This check wraps methods of the Raft core, because neither messages nor disks reveal a read's index.
 *
 * Source: Ongaro 2014, §6.4; for such bugs see etcd#741, etcd-io/raft#12680 and etcd-io/raft#397.
 */
export class ReadIndexCurrent implements Invariant {
  readonly #context: GroupContext;
  readonly #instrumented = new WeakSet<object>();

  constructor(groupContext: GroupContext) {
    this.#context = groupContext;
  }

  afterEvent({ id, raft }: TrackedReplica): void {
    if (raft === null || this.#instrumented.has(raft)) return;
    this.#instrumented.add(raft);
    // The group's commit index at the time of each ReadIndex request, by request id (the request's `context`).
    const commitAtRequest = new Map<number, number>();
    const [originalReadIndex, originalTake] = [raft.readIndex.bind(raft), raft.takeReadResults.bind(raft)];
    raft.readIndex = (requestId) => {
      commitAtRequest.set(requestId, this.#context.committed.length);
      return originalReadIndex(requestId);
    };
    raft.takeReadResults = () => {
      const results = originalTake();
      for (const { context: requestId, index } of results)
        if (index !== undefined) this.#check(id, index, commitAtRequest.get(requestId) ?? 0);
      return results;
    };
  }

  #check(id: number, index: number, committed: number): void {
    if (index >= committed) return;
    const message = `replica ${id} serves a read at index ${index}, but entry ${committed} was committed before the request`;
    this.#context.fail('ReadIndexCurrent', message);
  }
}
