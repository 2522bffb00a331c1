// Queues frames that arrive while a connection is paused. Neither uWebSockets.js nor ws can stop at a frame boundary.
import { copySlice } from '../../proto/table.js';
import { type Held, ITEM_BYTES } from '../held.js';

/** Delivers frames in order. While paused, it queues up to `bytesMax` bytes of them. */
export class FrameInbox {
  readonly #bytesMax: number;
  readonly #held: Held;
  readonly #deliver: (bytes: Uint8Array, binary: boolean) => void;
  #paused = false;
  #kept: { readonly bytes: Uint8Array; readonly binary: boolean }[] = [];
  #keptBytes = 0;

  constructor(bytesMax: number, held: Held, deliver: (bytes: Uint8Array, binary: boolean) => void) {
    this.#bytesMax = bytesMax;
    this.#held = held;
    this.#deliver = deliver;
  }

  /**
   * Delivers or queues a frame.
   *
   * @param bytes - Valid only during the call, so it is copied if it is queued.
   * @returns False if the queue is full. The frame is then lost, and the caller must close the connection.
   */
  take(bytes: Uint8Array, binary: boolean): boolean {
    if (!this.#paused && this.#kept.length === 0) {
      this.#deliver(bytes, binary);
      return true;
    }
    const cost = bytes.length + ITEM_BYTES;
    if (this.#keptBytes + cost > this.#bytesMax || !this.#held.take(cost, this.#keptBytes)) return false;
    this.#keptBytes += cost;
    this.#kept.push({ bytes: copySlice(bytes, 0, bytes.length), binary });
    return true;
  }

  pause(): void {
    this.#paused = true;
  }

  /** Delivers the queued frames. Returns false if one of them paused the inbox again. */
  resume(): boolean {
    this.#paused = false;
    while (!this.#paused) {
      const next = this.#kept.shift();
      if (next === undefined) return true;
      this.#give(next.bytes.length + ITEM_BYTES);
      this.#deliver(next.bytes, next.binary);
    }
    return false;
  }

  clear(): void {
    this.#kept = [];
    this.#give(this.#keptBytes);
  }

  #give(bytes: number): void {
    this.#keptBytes -= bytes;
    this.#held.give(bytes);
  }
}

/** The close code (policy violation, RFC 6455) and reason for a connection whose inbox overflowed. */
export const INBOX_FULL = { code: 1008, reason: 'too many requests sent without reading the responses' } as const;
