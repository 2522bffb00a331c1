import type { BackendResponse } from '../backends/backend.js';

/**
 * Limits the memory of unread responses to clients without valid credentials, separately from that of users. Unlike
 * `ResponseMemory`, it disconnects at once, because nothing else keeps such clients from requesting more.
 */
export class AnonymousResponses {
  readonly #bytesMax: number;
  /** Ordered from oldest to newest. */
  readonly #sizes = new Map<BackendResponse, number>();
  #usedBytes = 0;

  constructor(bytesMax: number) {
    this.#bytesMax = bytesMax;
  }

  /** Closes the connections of the oldest responses if the new one does not fit. */
  add(response: BackendResponse, bytes: number): void {
    for (const oldest of this.#sizes.keys()) {
      if (this.#usedBytes + bytes <= this.#bytesMax) break;
      this.delete(oldest);
      oldest.destroy();
    }
    this.#sizes.set(response, bytes);
    this.#usedBytes += bytes;
  }

  delete(response: BackendResponse): void {
    this.#usedBytes -= this.#sizes.get(response) ?? 0;
    this.#sizes.delete(response);
  }
}
