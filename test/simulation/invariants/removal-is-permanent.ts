import type { Message } from '../../../ts/raft/messages.js';
import type { WalSubmission } from '../disk-image.js';
import type { GroupContext, Invariant } from '../group-checker.js';
import type { TrackedReplica } from '../tracked-replica.js';

/**
 * A removed replica sends and writes nothing, and its id is never reused. Its votes and entries are deleted, but its
 * peers may still rely on them.
 *
 * Source: ts/multiraft/shards/lifecycle.ts; for such a bug see tikv/tikv#5852.
 */
export class RemovalIsPermanent implements Invariant {
  readonly #context: GroupContext;

  constructor(context: GroupContext) {
    this.#context = context;
  }

  onReplicaCreated({ id, node }: TrackedReplica): void {
    // An older copy of a data directory may bring back removed replicas.
    if (node.wasRolledBack) return;
    if (this.#context.replicas.some((other) => other.id === id && (other.isRemovalDurable || other.node.wiped)))
      this.#context.fail('RemovalIsPermanent', `replica ${id} was created again after its state was deleted`);
  }

  onSend(from: TrackedReplica, message: Message): void {
    // `from` is the group's current replica on the sending node, so any other sender id is that of a removed
    // predecessor.
    if (from.isRemoved || message.from !== from.id)
      this.#context.fail(
        'RemovalIsPermanent',
        `removed replica ${message.from} sends ${message.type} to ${message.to}`,
      );
  }

  onSubmit({ id, isRemoved }: TrackedReplica, _: WalSubmission): void {
    if (isRemoved) this.#context.fail('RemovalIsPermanent', `removed replica ${id} writes to its log`);
  }
}
