import { NumberMap } from '../base/number-map.js';
import type { Storage } from '../storage/index.js';

/**
 * Handles a response of the storage engine. `status` is zero on success, and otherwise a numeric error code. The
 * payload `bytes[start, end)`, which after an error is its message, is valid only during the call.
 */
export type StorageResponseHandler = (status: number, bytes: Uint8Array, start: number, end: number) => void;

/**
 * Assigns a numeric tag to each asynchronous storage request. The response carries the tag, which identifies its
 * handler.
 */
export class RequestTags {
  readonly #handlers = new NumberMap<StorageResponseHandler>();
  #nextTag = 1;

  get count(): number {
    return this.#handlers.size;
  }

  register(handler: StorageResponseHandler): number {
    while (this.#handlers.has(this.#nextTag)) this.#advance();
    const tag = this.#nextTag;
    this.#advance();
    this.#handlers.add(tag, handler);
    return tag;
  }

  /** Frees `tag` and returns its handler. */
  release(tag: number): StorageResponseHandler | undefined {
    return this.#handlers.remove(tag);
  }

  /** Calls every pending handler with an error, because no more responses will arrive. */
  failAll(status: number, message: string): void {
    const text = new TextEncoder().encode(message);
    for (const [tag] of this.#handlers.entries()) this.release(tag)?.(status, text, 0, text.length);
  }

  #advance(): void {
    this.#nextTag = this.#nextTag === 0xffff_ffff ? 1 : this.#nextTag + 1;
  }
}

const INITIAL_BUFFER_BYTES = 256 * 1024;
/** A buffer that has grown beyond this size is released after use. */
const RETAINED_BYTES_MAX = 8 * 1024 * 1024;
const HEADER_BYTES = 16; // little-endian u32s: payload length, tag, status (zero on success), padding

/**
 * Collects responses from the storage engine's background threads. Each response carries the numeric tag of its
 * request, and is passed to the handler that is registered for that tag.
 */
export class StorageResponses {
  readonly #storage: Pick<Storage, 'takeResponses'>;
  readonly #tags: RequestTags;
  #buffer = new Uint8Array(INITIAL_BUFFER_BYTES);

  constructor(storage: Pick<Storage, 'takeResponses'>, tags: RequestTags) {
    this.#storage = storage;
    this.#tags = tags;
  }

  /**
   * Dispatches all pending responses. `takeResponses` returns the number of bytes that it wrote, or -n if the next
   * response needs a buffer of n bytes.
   */
  drain(): void {
    for (;;) {
      const written = this.#storage.takeResponses(this.#buffer, /* outStart */ 0);
      if (written === 0) break;
      if (written < 0) this.#buffer = new Uint8Array(Math.max(-written, 2 * this.#buffer.length));
      else this.#dispatch(written);
    }
    if (this.#buffer.length > RETAINED_BYTES_MAX) this.#buffer = new Uint8Array(INITIAL_BUFFER_BYTES);
  }

  #dispatch(written: number): void {
    const buffer = this.#buffer;
    const view = new DataView(buffer.buffer);
    let offset = 0;
    while (offset < written) {
      const length = view.getUint32(offset, true);
      const tag = view.getUint32(offset + 4, true);
      const status = view.getUint32(offset + 8, true);
      const start = offset + HEADER_BYTES;
      this.#tags.release(tag)?.(status, buffer, start, start + length);
      // Payloads are padded to a multiple of 8 bytes.
      offset = start + Math.ceil(length / 8) * 8;
    }
  }
}
