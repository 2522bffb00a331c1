import type { Message } from '../../../ts/raft/messages.js';
import type { Holding } from '../holding.js';
import type { Invariant, World } from '../world.js';

/** The messages on which peers rely for safety. A vote request counts, because it implies the sender's own vote. */
const PROMISES: ReadonlySet<string> = new Set([
  'vote',
  'voteReply',
  'append',
  'appendReply',
  'heartbeat',
  'heartbeatReply',
]);

/**
 * A node whose data directory was rolled back does not vote, lead or acknowledge before it has detected the rollback.
 * Detection is possible because all peers remember an incarnation that the old copy lacks.
 *
 * Source: the safety argument in ts/host/members/openings.ts; docs/operations.md, "Backup and restore".
 */
export class OldCopyNoticed implements Invariant {
  readonly #world: World;

  constructor(world: World) {
    this.#world = world;
  }

  onSend(from: Holding, m: Message): void {
    if (!from.node.unaware || from.node.host?.isRepairingLog === true || !PROMISES.has(m.type)) return;
    this.#world.fail('OldCopyNoticed', `replica ${from.id} sends ${m.type} to ${m.to} before it has detected the rollback of its data directory`);
  }
}
