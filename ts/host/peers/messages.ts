import { EraftError } from '../../base/errors.js';
import { decodeRaftFrame } from '../../proto/peer-frames.js';
import { nodeOf } from '../../proto/replica-ids.js';
import { malformed } from '../../proto/table.js';
import type { Message } from '../../raft/messages.js';
import type { Hosted } from '../hosted.js';

export interface PeerMessagesOptions<W> {
  /** The id of this node. */
  readonly id: number;
  readonly find: (group: number) => Hosted<W> | undefined;
  /** Called with a message for a replica that is not on this node. */
  readonly onUnknown: (from: number, group: number, message: Message) => void;
  /** Returns whether the group accepts messages from this message's sender. */
  readonly admits: (hosted: Hosted<W>, message: Message) => boolean;
  /** Returns whether this node may vote, acknowledge entries and lead. */
  readonly takesPart: () => boolean;
  /** Called just before a valid message is passed to the Raft core. */
  readonly onMessage: (hosted: Hosted<W>, message: Message) => void;
  readonly fail: (error: unknown) => void;
}

/**
 * Decodes and validates Raft messages from peers. A message that no correct replica could send never reaches a Raft
 * core.
 */
export class PeerMessages<W> {
  readonly #o: PeerMessagesOptions<W>;

  constructor(options: PeerMessagesOptions<W>) {
    this.#o = options;
  }

  /**
   * @throws EraftError `ERAFT_BAD_REQUEST` if a message is invalid. That closes the connection, but does not fail the
   *   node.
   */
  take(from: number, head: Uint8Array, tail: Uint8Array): void {
    const { id, find, onUnknown, admits, takesPart, onMessage, fail } = this.#o;
    for (const incoming of decodeRaftFrame(head, tail.length)) {
      const { message } = incoming;
      if (nodeOf(message.from) !== from || nodeOf(message.to) !== id)
        throw malformed(`message from replica ${message.from} to replica ${message.to} arrived on the wrong connection`);
      const hosted = find(incoming.group);
      if (hosted?.group.node.id !== message.to) {
        onUnknown(from, incoming.group, message); // the replica was removed, or is not created yet
        continue;
      }
      const objection = hosted.objectionToTerm(message.term);
      if (objection !== null) throw malformed(objection);
      if (!takesPart() || !admits(hosted, message)) continue;
      try {
        const sound = hosted.group.receive(incoming, tail);
        if (sound === null) continue;
        onMessage(hosted, sound);
        if (sound.type !== 'snapshot' || hosted.snapshots.mayStep(sound)) hosted.group.node.step(sound);
      } catch (error) {
        if (EraftError.is(error) && error.code === 'ERAFT_BAD_REQUEST') throw error;
        fail(error);
        return;
      }
    }
  }
}
