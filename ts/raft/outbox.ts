import type { Message } from './messages.js';

const NONE: readonly never[] = Object.freeze([]);
/** The maximum number of held messages. Further ones are dropped, so that repeated requests cannot exhaust memory. */
const PROMISES_MAX = 1_024;

/**
 * The messages that are queued for the next Ready.
 *
 * A message that depends on the term or vote is held until the hard state is durable. If the term changes before the
 * message is emitted, it is dropped, which is safe because the network may drop messages too.
 */
export class Outbox {
  #now: Message[] = [];
  #promises: Message[] = [];

  get empty(): boolean {
    return this.#now.length === 0 && this.#promises.length === 0;
  }

  /** Queues a message that remains valid even if the pending hard state is lost in a crash. */
  post(m: Message): void {
    this.#now.push(m);
  }

  /** Queues a message that must not be sent before the current term and vote are durable. */
  promise(m: Message): void {
    if (this.#promises.length < PROMISES_MAX) this.#promises.push(m);
  }

  dropPromises(): void {
    if (this.#promises.length > 0) this.#promises = [];
  }

  /** Removes all messages, and splits them into those that can be sent now and those that must wait for the disk. */
  take(hardStateDurable: boolean): { now: readonly Message[]; whenDurable: readonly Message[] } {
    if (hardStateDurable) for (const m of this.#promises) this.#now.push(m);
    const now = this.#now.length === 0 ? NONE : this.#now;
    const whenDurable = hardStateDurable || this.#promises.length === 0 ? NONE : this.#promises;
    if (this.#now.length > 0) this.#now = [];
    if (this.#promises.length > 0) this.#promises = [];
    return { now, whenDurable };
  }
}
