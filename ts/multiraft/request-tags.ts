import type { EraftError } from '../base/errors.js';
import { NumberMap } from '../base/number-map.js';

/** A tag crosses the native boundary as a u32. */
const TAG_MAX = 0xffff_ffff;

/**
 * Handles a response of the storage engine: an error, or else the payload `bytes[start, end)`, which is valid only
 * during the call.
 */
export type StorageResponseHandler = (
  error: EraftError | undefined,
  bytes: Uint8Array,
  start: number,
  end: number,
) => void;

/**
 * Assigns a numeric tag to each asynchronous storage request. The response carries the tag, which identifies its
 * handler.
 */
export class RequestTags {
  readonly #handlers = new NumberMap<StorageResponseHandler>();
  readonly #tagMax: number;
  #nextTag = 1;

  constructor(tagMax = TAG_MAX) {
    this.#tagMax = tagMax;
  }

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
  failAll(error: EraftError): void {
    for (const [tag] of this.#handlers.entries()) this.release(tag)?.(error, new Uint8Array(0), 0, 0);
  }

  #advance(): void {
    this.#nextTag = this.#nextTag === this.#tagMax ? 1 : this.#nextTag + 1;
  }
}
