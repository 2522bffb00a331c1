import type { Holding } from '../holding.js';
import type { Invariant, World } from '../world.js';

/**
 * All nodes that know a cluster id know the same one, across restarts, snapshots and leader changes.
 *
 * Source: a past bug in which a recreated cluster had its predecessor's id, so clients assumed that it had their
 *         writes.
 */
export class OneCluster implements Invariant {
  readonly #world: Pick<World, 'fail'>;
  #cluster = '';

  constructor(world: Pick<World, 'fail'>) {
    this.#world = world;
  }

  afterEvent({ id, node: { host } }: Holding): void {
    const cluster = host?.membership.clusterId ?? '';
    if (cluster === '' || cluster === this.#cluster) return;
    if (this.#cluster !== '') this.#world.fail('OneCluster', `replica ${id} has cluster id ${cluster}, but others have ${this.#cluster}`);
    this.#cluster = cluster;
  }
}
