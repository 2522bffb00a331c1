import type { Message } from '../../raft/messages.js';
import type { Persist } from '../../raft/ready.js';

/** A WAL write, with what to report to the Raft core and what to send once it is durable. */
export interface Promised {
  readonly ticket: number;
  /** Null if this item writes nothing, and its messages only wait for earlier writes. */
  readonly persist: Persist | null;
  readonly messages: readonly Message[];
  readonly since: number;
}

/** At this queue length, items that only carry messages are dropped. This bounds memory while the disk is stalled. */
const PROMISED_MAX = 4_096;

/** A replica's WAL writes that are not durable yet, in submission order. */
export class Unconfirmed {
  readonly #promised: Promised[] = [];

  get isEmpty(): boolean {
    return this.#promised.length === 0;
  }

  /** True if no write is outstanding. Messages may still be queued. */
  get isWritten(): boolean {
    return this.#promised.every(({ persist }) => persist === null);
  }

  /** Returns how long the oldest write has been waiting for the disk, or zero if there is none. */
  pendingMs(now: number): number {
    const oldest = this.#promised.find(({ persist }) => persist !== null);
    return oldest === undefined ? 0 : now - oldest.since;
  }

  add(promised: Promised): void {
    const { persist, messages } = promised;
    if (persist !== null || (messages.length > 0 && this.#promised.length < PROMISED_MAX)) {
      this.#promised.push(promised);
    } // otherwise the messages are dropped, which Raft tolerates
  }

  /** Returns whether the oldest item is complete, given that the WAL is durable up to `walSeq`. */
  waitsFor(ticket: number): boolean {
    return (this.#promised[0]?.ticket ?? Number.POSITIVE_INFINITY) <= ticket;
  }

  /** Removes the items up to `walSeq`, which are durable, and calls `onDurable` for each. */
  confirm(ticket: number, each: (promised: Promised) => void): void {
    for (;;) {
      const first = this.#promised[0];
      if (first === undefined || first.ticket > ticket) return;
      this.#promised.shift();
      each(first);
    }
  }
}
