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
 * A node whose data directory was replaced with an older copy (a rollback) does not vote, lead or acknowledge. Each
 * time a node starts, it stores a new random id, its *incarnation*, in the directory. Detection is possible because all
 * peers remember an incarnation that the old copy lacks or, for a copy of a running node, an entry that it lacks.
 *
 * Once a node has detected a rollback, by whatever means, it sends no Raft message at all.
 *
 * Source: the safety argument in ts/multiraft/membership/incarnations.ts; docs/how-to/operate/backup.md.
 */
export class RollbackDetected implements Invariant {
  readonly #context: GroupContext;

  constructor(context: GroupContext) {
    this.#context = context;
  }

  onSend({ id, node }: TrackedReplica, { type, to }: Message): void {
    const { hasDetectedRollback, hasLostIncarnation, hasLostDurablePosition } = node;
    const isDetectable = hasLostIncarnation || hasLostDurablePosition;
    if (!hasDetectedRollback && !(isDetectable && BINDING_MESSAGES.has(type))) return;
    const when = hasDetectedRollback ? 'after' : 'before';
    this.#context.fail(
      'RollbackDetected',
      `replica ${id} sends ${type} to ${to} ${when} it has detected the rollback of its data directory`,
    );
  }
}
