import type { Message } from './messages.js';

const EMPTY: readonly never[] = Object.freeze([]);
/** The maximum number of held messages. Further ones are dropped, so that repeated requests cannot exhaust memory. */
const HELD_MESSAGES_MAX = 1_024;

/**
 * The messages that are queued for the next Ready.
 *
 * A message that depends on the term or vote is held until the hard state is durable. If the term changes before a
 * Ready takes the message, it is dropped, which is safe because the network may drop messages too.
 */
export class Outbox {
  #immediate: Message[] = [];
  #held: Message[] = [];

  get isEmpty(): boolean {
    return this.#immediate.length === 0 && this.#held.length === 0;
  }

  /** Queues a message that remains valid even if the pending hard state is lost in a crash. */
  sendNow(m: Message): void {
    this.#immediate.push(m);
  }

  /** Queues a message that must not be sent before the current term and vote are durable. */
  sendWhenDurable(m: Message): void {
    if (this.#held.length < HELD_MESSAGES_MAX) this.#held.push(m);
  }

  dropHeld(): void {
    if (this.#held.length > 0) this.#held = [];
  }

  /** Removes all messages, and splits them into those that can be sent now and those that must wait for the disk. */
  take(hardStateDurable: boolean): { now: readonly Message[]; whenDurable: readonly Message[] } {
    if (hardStateDurable) for (const m of this.#held) this.#immediate.push(m);
    const now = this.#immediate.length === 0 ? EMPTY : this.#immediate;
    const whenDurable = hardStateDurable || this.#held.length === 0 ? EMPTY : this.#held;
    if (this.#immediate.length > 0) this.#immediate = [];
    if (this.#held.length > 0) this.#held = [];
    return { now, whenDurable };
  }
}
