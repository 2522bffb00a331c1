import type { Message } from '../../../ts/raft/messages.js';
import type { GroupContext, Invariant } from '../group-checker.js';
import type { TrackedReplica } from '../tracked-replica.js';

/**
 * A node whose disk was wiped sends no Raft messages, because it has lost its votes and acknowledged entries.
 *
 * Source: ts/multiraft/membership/membership.ts; for such a bug see the 2016 Jepsen analysis of RethinkDB.
 */
export class WipedNodeIsSilent implements Invariant {
  readonly #context: GroupContext;

  constructor(context: GroupContext) {
    this.#context = context;
  }

  onSend(from: TrackedReplica, message: Message): void {
    if (!from.node.wiped) return;
    this.#context.fail(
      'WipedNodeIsSilent',
      `replica ${from.id} sends ${message.type} to ${message.to} after its disk was wiped`,
    );
  }
}
