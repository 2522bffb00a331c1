import type { Reply } from './replies.js';
import type { TimeSlicer } from './time-slicer.js';

interface Receiver {
  /** Adds `bytes` to the connection's memory usage, which may close it. A negative value releases memory. */
  trackMemory(bytes: number): void;
}

/**
 * The body of a large pub/sub message, which the sockets of all its subscribers send from one buffer. Its memory is
 * charged once, to the first subscriber that has not received it yet. So lagging subscribers bear the charge.
 */
export class SharedMessage {
  readonly bytes: Buffer;
  readonly #timeSlicer: TimeSlicer;
  /** How often each subscriber has it queued: once for each matching subscription. */
  readonly #queuedCounts = new Map<Receiver, number>();
  #charged: Receiver | undefined;

  constructor(body: Reply, timeSlicer: TimeSlicer) {
    this.bytes = Buffer.from(body, 'latin1');
    this.#timeSlicer = timeSlicer;
  }

  get length(): number {
    return this.bytes.length;
  }

  get receiverCount(): number {
    return this.#queuedCounts.size;
  }

  retain(receiver: Receiver): void {
    this.#queuedCounts.set(receiver, (this.#queuedCounts.get(receiver) ?? 0) + 1);
    this.#charge();
  }

  release(receiver: Receiver): void {
    const count = (this.#queuedCounts.get(receiver) ?? 0) - 1;
    if (count > 0) this.#queuedCounts.set(receiver, count);
    else if (this.#queuedCounts.delete(receiver) && receiver === this.#charged) {
      this.#charged = undefined;
      receiver.trackMemory(-this.length);
      // Not at once, because the charge may close the next subscriber, which then releases the message too.
      this.#timeSlicer.defer(this.#charge);
    }
  }

  readonly #charge = (): void => {
    if (this.#charged !== undefined) return;
    this.#charged = this.#queuedCounts.keys().next().value;
    this.#charged?.trackMemory(this.length);
  };
}
