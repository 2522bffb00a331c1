import { EraftError } from '../../base/errors.js';
import { decodeRaftFrame } from '../../proto/peer-frames.js';
import { nodeOf } from '../../proto/replica-ids.js';
import { malformed } from '../../proto/table-reader.js';
import type { Message } from '../../raft/messages.js';
import type { Replica } from '../replica.js';

export interface InboxOptions {
  readonly nodeId: number;
  /** Returns this node's replica of the group, if it has one. */
  readonly find: (groupId: number) => Replica | undefined;
  /** Called with a message from node `from` for a replica that is not on this node. */
  readonly onUnknownReplica: (from: number, groupId: number, message: Message) => void;
  /** Returns whether the group accepts messages from this message's sender. */
  readonly acceptsSender: (replica: Replica, message: Message) => boolean;
  /** Returns whether this node may vote, acknowledge entries and lead. */
  readonly isParticipating: () => boolean;
  /** Called just before a valid message is passed to the Raft core. */
  readonly onMessage: (replica: Replica, message: Message) => void;
  /** Stops the node after a fatal error. */
  readonly fail: (error: unknown) => void;
}

/**
 * Decodes and validates Raft messages from peers. A message that no correct replica could send never reaches a Raft
 * core.
 */
export class Inbox {
  readonly #options: InboxOptions;

  constructor(options: InboxOptions) {
    this.#options = options;
  }

  /**
   * Passes each message of a frame from node `from` to its replica. `head` holds the encoded messages, and `tail` holds
   * the log entries of the appends.
   *
   * @throws EraftError `ERAFT_BAD_REQUEST` if a message is invalid. That closes the connection, but does not fail the
   *   node.
   */
  onFrame(from: number, head: Uint8Array, tail: Uint8Array): void {
    const { nodeId, find, onUnknownReplica, acceptsSender, isParticipating, onMessage, fail } = this.#options;
    for (const incoming of decodeRaftFrame(head, tail.length)) {
      const { message } = incoming;
      // Messages are addressed by replica id. `nodeOf` returns the id of the replica's node.
      if (nodeOf(message.from) !== from || nodeOf(message.to) !== nodeId)
        throw malformed(
          `message from replica ${message.from} to replica ${message.to} arrived on the wrong connection`,
        );
      const replica = find(incoming.group);
      if (replica?.raft.id !== message.to) {
        onUnknownReplica(from, incoming.group, message); // the replica was removed, or is not created yet
        continue;
      }
      // Reject a term that is implausibly far ahead of the replica's own.
      const termError = replica.checkTerm(message.term);
      if (termError !== null) throw malformed(termError);
      if (!isParticipating() || !acceptsSender(replica, message)) continue;
      try {
        // `receive` validates the message and buffers its entries. It returns null if the replica cannot accept entries
        // now, in which case the leader sends them again later.
        const validated = replica.receive(incoming, tail);
        if (validated === null) continue;
        onMessage(replica, validated);
        // A snapshot's file is transferred separately. `mayStep` withholds the snapshot message from the Raft core
        // until the file is complete.
        if (validated.type !== 'snapshot' || replica.snapshots.mayStep(validated)) replica.raft.step(validated);
      } catch (error) {
        if (EraftError.is(error) && error.code === 'ERAFT_BAD_REQUEST') throw error;
        fail(error);
        return;
      }
    }
  }
}
