import type { Message } from '../../../ts/raft/messages.js';
import type { GroupContext, Invariant } from '../group-checker.js';
import type { TrackedReplica } from '../tracked-replica.js';

/** The messages on which peers rely for safety. A vote request counts, because it implies the sender's own vote. */
const BINDING_MESSAGES: ReadonlySet<string> = new Set([
  'vote',
  'voteReply',
  'append',
  'appendReply',
  'heartbeat',
  'heartbeatReply',
]);

/**
 * A node whose data directory was replaced with an older copy (a rollback) does not vote, lead or acknowledge before it
 * has detected the rollback. Each time a node starts, it stores a new random id, its *incarnation*, in the directory.
 * Detection is possible because all peers remember an incarnation that the old copy lacks.
 *
 * Source: the safety argument in ts/multiraft/membership/incarnations.ts; docs/how-to/operate/backup.md.
 */
export class RollbackDetected implements Invariant {
  readonly #context: GroupContext;

  constructor(context: GroupContext) {
    this.#context = context;
  }

  /**
   * The simulator updates `hasUndetectedRollback` by polling the node, so the flag can be out of date. `isRepairingLog`
   * is therefore checked too: a node that is fetching the lost entries from its peers has detected the rollback.
   */
  onSend(from: TrackedReplica, message: Message): void {
    if (
      !from.node.hasUndetectedRollback ||
      from.node.multiRaft?.cluster.isStopped === true ||
      !BINDING_MESSAGES.has(message.type)
    )
      return;
    this.#context.fail(
      'RollbackDetected',
      `replica ${from.id} sends ${message.type} to ${message.to} before it has detected the rollback of its data directory`,
    );
  }
}
