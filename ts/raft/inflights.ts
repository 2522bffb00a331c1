import { invariant } from './invariant.js';

/**
 * The unacknowledged appends to one follower, oldest first, limited by message count and by bytes.
 *
 * The message that crosses `bytesMax` is still admitted, so an entry larger than the window can be sent.
 */
export class Inflights {
  readonly #messagesMax: number;
  readonly #bytesMax: number;
  #lastIndexes = new Float64Array(8); // Ring buffer: the last entry index of each message.
  #sizes = new Float64Array(8); // Ring buffer: the log bytes of each message.
  #head = 0;
  #count = 0;
  #bytes = 0;

  constructor(messagesMax: number, bytesMax: number) {
    this.#messagesMax = messagesMax;
    this.#bytesMax = bytesMax;
  }

  get count(): number {
    return this.#count;
  }

  get bytes(): number {
    return this.#bytes;
  }

  get full(): boolean {
    return this.#count >= this.#messagesMax || this.#bytes >= this.#bytesMax;
  }

  /** Records a sent append whose last entry has index `last`. */
  add(last: number, bytes: number): void {
    invariant(
      !this.full,
      'the in-flight window must not be full when sending: messages, bytes',
      this.#count,
      this.#bytes,
    );
    if (this.#count === this.#lastIndexes.length) this.#grow();
    const slot = (this.#head + this.#count) % this.#lastIndexes.length;
    this.#lastIndexes[slot] = last;
    this.#sizes[slot] = bytes;
    this.#count += 1;
    this.#bytes += bytes;
  }

  /** Removes the appends that an acknowledgement of `index` covers. */
  freeUpTo(index: number): void {
    while (this.#count > 0 && (this.#lastIndexes[this.#head] as number) <= index) {
      this.#bytes -= this.#sizes[this.#head] as number;
      this.#head = (this.#head + 1) % this.#lastIndexes.length;
      this.#count -= 1;
    }
  }

  reset(): void {
    this.#head = 0;
    this.#count = 0;
    this.#bytes = 0;
  }

  #grow(): void {
    this.#lastIndexes = growRing(this.#lastIndexes, this.#head);
    this.#sizes = growRing(this.#sizes, this.#head);
    this.#head = 0;
  }
}

function growRing(ring: Float64Array<ArrayBuffer>, head: number): Float64Array<ArrayBuffer> {
  const larger = new Float64Array(ring.length * 2);
  larger.set(ring.subarray(head), 0);
  larger.set(ring.subarray(0, head), ring.length - head);
  return larger;
}
