import type { Message } from '../../../ts/raft/messages.js';
import type { Submission } from '../disk-image.js';
import type { Holding } from '../holding.js';
import type { Invariant, World } from '../world.js';

/**
 * A removed replica sends and writes nothing, and its id is never reused. Its votes and entries are deleted, but its
 * peers may still rely on them.
 *
 * Source: ts/host/shards/residents.ts; for such a bug see tikv/tikv#5852.
 */
export class GoneForGood implements Invariant {
  readonly #world: World;

  constructor(world: World) {
    this.#world = world;
  }

  came({ id, node }: Holding): void {
    if (node.unaware || node.repairing) return; // a rolled-back data directory restores removed replicas
    if (this.#world.holdings.some((other) => other.id === id && (other.hasLeft || other.node.emptied)))
      this.#world.fail('GoneForGood', `replica ${id} was created again after its state was deleted`);
  }

  onSend(from: Holding, m: Message): void {
    if (from.isGone || m.from !== from.id)
      this.#world.fail('GoneForGood', `removed replica ${m.from} sends ${m.type} to ${m.to}`);
  }

  onSubmit({ id, isGone }: Holding, _: Submission): void {
    if (isGone) this.#world.fail('GoneForGood', `removed replica ${id} writes to its log`);
  }
}
