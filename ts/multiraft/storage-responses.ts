import { EraftError, errorCodeFromWire } from '../base/errors.js';
import { RESPONSE_HEADER_BYTES, type Storage } from '../storage/index.js';
import type { RequestTags } from './request-tags.js';

/** Payloads are padded to a multiple of this many bytes. */
const PAYLOAD_ALIGN = 8;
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

  /**
   * Calls the handlers of the first `written` bytes of responses. A response's header starts with
   * `| length u32 | tag u32 | status u32 |`. A status other than zero is an error code, and the payload its message.
   */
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
      offset = start + Math.ceil(length / PAYLOAD_ALIGN) * PAYLOAD_ALIGN;
    }
  }
}
