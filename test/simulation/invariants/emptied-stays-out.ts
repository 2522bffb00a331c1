import type { Message } from '../../../ts/raft/messages.js';
import type { Holding } from '../holding.js';
import type { Invariant, World } from '../world.js';

/**
 * A node whose disk was wiped sends no Raft messages, because it has lost its votes and acknowledged entries.
 *
 * Source: ts/host/members/membership.ts; for such a bug see the 2016 Jepsen analysis of RethinkDB.
 */
export class EmptiedStaysOut implements Invariant {
  readonly #world: World;

  constructor(world: World) {
    this.#world = world;
  }

  onSend(from: Holding, m: Message): void {
    if (!from.node.emptied) return;
    this.#world.fail('EmptiedStaysOut', `replica ${from.id} sends ${m.type} to ${m.to} after its disk was wiped`);
  }
}
