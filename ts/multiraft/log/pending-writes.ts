import type { Message } from '../../raft/messages.js';
import type { PersistMarker } from '../../raft/ready.js';

/** A WAL write, with what to report to the Raft core and what to send once it is durable. */
export interface PendingWrite {
  /** The sequence number that the WAL assigned to the write. */
  readonly walSeq: number;
  /**
   * Identifies the write to the Raft core. Null for a message-only item, which writes nothing and waits for the earlier
   * writes. Its `walSeq` is then that of the last write.
   */
  readonly persist: PersistMarker | null;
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

  /** True if no write is outstanding. Message-only items may still be queued. */
  get allDurable(): boolean {
    return this.#queue.every(({ persist }) => persist === null);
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

  /** Returns whether the oldest item is complete, given that the WAL is durable up to `walSeq`. */
  hasCompleted(walSeq: number): boolean {
    return (this.#queue[0]?.walSeq ?? Number.POSITIVE_INFINITY) <= walSeq;
  }

  /** Removes the items up to `walSeq`, which are durable, and calls `onDurable` for each. */
  confirm(walSeq: number, onDurable: (write: PendingWrite) => void): void {
    for (;;) {
      const first = this.#queue[0];
      if (first === undefined || first.walSeq > walSeq) return;
      this.#queue.shift();
      onDurable(first);
    }
  }
}
