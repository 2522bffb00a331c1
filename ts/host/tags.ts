import { NumberMap } from '../base/number-map.js';

/**
 * Handles a response of the storage engine. `status` is zero on success, and otherwise the wire number of an error
 * code. The payload `bytes[start, end)` is valid only during the call.
 */
export type AnswerHandler = (status: number, bytes: Uint8Array, start: number, end: number) => void;

/**
 * Assigns a numeric tag to each asynchronous storage request. The response carries the tag, which identifies its
 * handler.
 */
export class Tags {
  readonly #handlers = new NumberMap<AnswerHandler>();
  #next = 1;

  get count(): number {
    return this.#handlers.size;
  }

  take(handler: AnswerHandler): number {
    while (this.#handlers.has(this.#next)) this.#advance();
    const tag = this.#next;
    this.#advance();
    this.#handlers.add(tag, handler);
    return tag;
  }

  /** Frees `tag` and returns its handler. */
  release(tag: number): AnswerHandler | undefined {
    return this.#handlers.remove(tag);
  }

  /** Calls every pending handler with an error, because no more responses will arrive. */
  abandon(status: number, message: string): void {
    const text = new TextEncoder().encode(message);
    for (const [tag] of this.#handlers.entries()) this.release(tag)?.(status, text, 0, text.length);
  }

  #advance(): void {
    this.#next = this.#next === 0xffff_ffff ? 1 : this.#next + 1;
  }
}
