import { NumberMap } from '../base/number-map.js';

/**
 * Handles a response of the storage engine. `status` is zero on success, and otherwise a numeric error code. The
 * payload `bytes[start, end)`, which after an error is its message, is valid only during the call.
 */
export type ResponseHandler = (status: number, bytes: Uint8Array, start: number, end: number) => void;

/**
 * Assigns a numeric tag to each asynchronous storage request. The response carries the tag, which identifies its
 * handler.
 */
export class RequestTags {
  readonly #handlers = new NumberMap<ResponseHandler>();
  #nextTag = 1;

  get count(): number {
    return this.#handlers.size;
  }

  register(handler: ResponseHandler): number {
    while (this.#handlers.has(this.#nextTag)) this.#advance();
    const tag = this.#nextTag;
    this.#advance();
    this.#handlers.add(tag, handler);
    return tag;
  }

  /** Frees `tag` and returns its handler. */
  release(tag: number): ResponseHandler | undefined {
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
