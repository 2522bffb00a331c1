import { EraftError, errorCodeFromWire } from '../base/errors.js';
import { NumberMap } from '../base/number-map.js';
import { RESPONSE_HEADER_BYTES, type Storage } from '../storage/index.js';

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
  failAll(error: EraftError): void {
    for (const [tag] of this.#handlers.entries()) this.release(tag)?.(error, new Uint8Array(0), 0, 0);
  }

  #advance(): void {
    this.#nextTag = this.#nextTag === 0xffff_ffff ? 1 : this.#nextTag + 1;
  }
}

const INITIAL_BUFFER_BYTES = 256 * 1024;
/** A buffer that has grown beyond this size is released after use. */
const RETAINED_BYTES_MAX = 8 * 1024 * 1024;

/**
 * Collects responses from the storage engine's background threads. Each response carries the numeric tag of its
 * request, and is passed to the handler that is registered for that tag.
 */
export class StorageResponses {
  readonly #storage: Pick<Storage, 'takeResponses'>;
  readonly #tags: RequestTags;
  readonly #onError: () => void;
  #buffer = new Uint8Array(INITIAL_BUFFER_BYTES);

  /** @param onError - Called before a handler receives an error. */
  constructor(storage: Pick<Storage, 'takeResponses'>, tags: RequestTags, onError: () => void) {
    this.#onError = onError;
    this.#storage = storage;
    this.#tags = tags;
  }

  /** Dispatches all pending responses. */
  drain(): void {
    for (;;) {
      const output = this.#storage.takeResponses(this.#buffer, /* outStart */ 0);
      if (output.kind === 'tooSmall')
        this.#buffer = new Uint8Array(Math.max(output.bytesNeeded, 2 * this.#buffer.length));
      else if (output.bytes === 0) break;
      else this.#dispatch(output.bytes);
    }
    if (this.#buffer.length > RETAINED_BYTES_MAX) this.#buffer = new Uint8Array(INITIAL_BUFFER_BYTES);
  }

  /** Calls the handlers of the first `written` bytes of responses. `RESPONSE_HEADER_BYTES` describes their layout. */
  #dispatch(written: number): void {
    const buffer = this.#buffer;
    const view = new DataView(buffer.buffer);
    let offset = 0;
    while (offset < written) {
      const length = view.getUint32(offset, true);
      const handler = this.#tags.release(view.getUint32(offset + 4, true));
      const status = view.getUint32(offset + 8, true);
      const start = offset + RESPONSE_HEADER_BYTES;
      if (status === 0) handler?.(undefined, buffer, start, start + length);
      else {
        this.#onError();
        const message = Buffer.from(buffer.buffer, start, length).toString();
        handler?.(new EraftError(errorCodeFromWire(status) ?? 'ERAFT_FAILED', message), buffer, start, start);
      }
      // Payloads are padded to a multiple of 8 bytes.
      offset = start + Math.ceil(length / 8) * 8;
    }
  }
}
