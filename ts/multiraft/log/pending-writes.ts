import type { Message } from '../../raft/messages.js';
import type { PersistMarker } from '../../raft/ready.js';

/**
 * A WAL write that is not durable yet. An item without `persist` is *message-only*: it writes nothing, and only holds
 * its messages back until the earlier writes are durable.
 */
export interface PendingWrite {
  /**
   * The sequence number that the WAL assigned to the write. For a message-only item, that of the last write before it.
   */
  readonly walSeq: number;
  /** Passed to `RaftNode.onDurable` once the write is durable. Null for a message-only item. */
  readonly persist: PersistMarker | null;
  /** The Raft messages to send once the write is durable. */
  readonly messages: readonly Message[];
  readonly submittedAt: number;
}

/** At this queue length, new message-only items are dropped. This bounds memory while the disk is stalled. */
const QUEUE_LENGTH_MAX = 4_096;

/** A replica's WAL writes that are not durable yet, in submission order. */
export class PendingWrites {
  readonly #queue: PendingWrite[] = [];

  get isEmpty(): boolean {
    return this.#queue.length === 0;
  }

  /** Returns how long the oldest write has been waiting for the disk, or zero if there is none. */
  pendingMs(now: number): number {
    const oldest = this.#queue.find(({ persist }) => persist !== null);
    return oldest === undefined ? 0 : now - oldest.submittedAt;
  }

  add(write: PendingWrite): void {
    const { persist, messages } = write;
    if (persist !== null || (messages.length > 0 && this.#queue.length < QUEUE_LENGTH_MAX)) {
      this.#queue.push(write);
    } // otherwise the messages are dropped, which Raft tolerates
  }

  /** Returns whether `confirm(durableSeq)` would remove an item. */
  hasCompleted(durableSeq: number): boolean {
    return (this.#queue[0]?.walSeq ?? Number.POSITIVE_INFINITY) <= durableSeq;
  }

  /** Given that the WAL is durable up to `durableSeq`, removes the completed items and calls `onDurable` for each. */
  confirm(durableSeq: number, onDurable: (write: PendingWrite) => void): void {
    for (;;) {
      const first = this.#queue[0];
      if (first === undefined || first.walSeq > durableSeq) return;
      this.#queue.shift();
      onDurable(first);
    }
  }
}
