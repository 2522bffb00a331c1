import type { GroupContext, Invariant } from '../group-checker.js';
import type { TrackedReplica } from '../tracked-replica.js';

/**
 * All nodes that know a cluster id know the same one, across restarts, snapshots and leader changes. An empty id means
 * that the node does not know it yet.
 *
 * Source: a past bug in which a recreated cluster had its predecessor's id, so clients assumed that their earlier
 *         writes still existed.
 */
export class OneCluster implements Invariant {
  readonly #context: Pick<GroupContext, 'fail'>;
  #clusterId = '';

  constructor(context: Pick<GroupContext, 'fail'>) {
    this.#context = context;
  }

  afterEvent({ id, node: { multiRaft } }: TrackedReplica): void {
    const clusterId = multiRaft?.membership.clusterId ?? '';
    if (clusterId === '' || clusterId === this.#clusterId) return;
    if (this.#clusterId !== '')
      this.#context.fail('OneCluster', `replica ${id} has cluster id ${clusterId}, but others have ${this.#clusterId}`);
    this.#clusterId = clusterId;
  }
}
