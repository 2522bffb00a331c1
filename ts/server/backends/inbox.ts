// Queues the WebSocket frames that arrive while a connection is paused. This is needed because neither WebSocket
// library (uWebSockets.js or ws) can stop reading at a frame boundary.
import { copySlice } from '../../proto/table-reader.js';
import { ITEM_OVERHEAD_BYTES, type RequestMemory } from '../request-memory.js';

/** Delivers frames in order. While paused, it queues up to `bytesMax` bytes of them. */
export class FrameInbox {
  readonly #bytesMax: number;
  /** The memory limit that all connections share. Queued frames count against it. */
  readonly #requestMemory: RequestMemory;
  readonly #deliver: (bytes: Uint8Array, isBinary: boolean) => void;
  #paused = false;
  #queue: { readonly bytes: Uint8Array; readonly isBinary: boolean }[] = [];
  #queuedBytes = 0;

  constructor(bytesMax: number, requestMemory: RequestMemory, deliver: (bytes: Uint8Array, isBinary: boolean) => void) {
    this.#bytesMax = bytesMax;
    this.#requestMemory = requestMemory;
    this.#deliver = deliver;
  }

  /**
   * Delivers or queues a frame.
   *
   * @param bytes - Valid only during the call, so it is copied if it is queued.
   * @returns False if the queue is full. The frame is then lost, and the caller must close the connection.
   */
  receive(bytes: Uint8Array, isBinary: boolean): boolean {
    if (!this.#paused && this.#queue.length === 0) {
      this.#deliver(bytes, isBinary);
      return true;
    }
    // The overhead stands for the queue's own memory per frame, so that tiny frames are limited too.
    const cost = bytes.length + ITEM_OVERHEAD_BYTES;
    // `tryReserve` fails unless as much shared memory stays free as this connection already holds, so that one
    // connection cannot take all of it.
    if (this.#queuedBytes + cost > this.#bytesMax || !this.#requestMemory.tryReserve(cost, this.#queuedBytes))
      return false;
    this.#queuedBytes += cost;
    this.#queue.push({ bytes: copySlice(bytes, 0, bytes.length), isBinary });
    return true;
  }

  pause(): void {
    this.#paused = true;
  }

  /** Delivers the queued frames. Returns false if the `deliver` callback called `pause` again. */
  resume(): boolean {
    this.#paused = false;
    while (!this.#paused) {
      const next = this.#queue.shift();
      if (next === undefined) return true;
      this.#release(next.bytes.length + ITEM_OVERHEAD_BYTES);
      this.#deliver(next.bytes, next.isBinary);
    }
    return false;
  }

  clear(): void {
    this.#queue = [];
    this.#release(this.#queuedBytes);
  }

  #release(bytes: number): void {
    this.#queuedBytes -= bytes;
    this.#requestMemory.release(bytes);
  }
}

/** The close code (policy violation, RFC 6455) and reason for a connection whose inbox overflowed. */
export const INBOX_FULL = { code: 1008, reason: 'too many requests sent without reading the responses' } as const;
