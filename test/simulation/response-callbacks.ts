import { RESPONSE_HEADER_BYTES } from '../../ts/storage/index.js';

/**
 * One-shot callbacks for the storage engine's asynchronous responses. Each is keyed by the tag that identifies its
 * request, and receives the response's status, which is 0 for success.
 */
export class ResponseCallbacks {
  readonly #byTag = new Map<number, (status: number) => void>();

  set(tag: number, callback: (status: number) => void): void {
    this.#byTag.set(tag, callback);
  }

  /**
   * Runs the callbacks for a buffer of responses. Each has a header (`payload length u32, tag u32, status u32`, …) and
   * a payload padded to a multiple of 8 bytes.
   */
  dispatch(responses: DataView): void {
    for (let offset = 0; this.#byTag.size > 0 && offset < responses.byteLength; ) {
      const tag = responses.getUint32(offset + 4, true);
      const callback = this.#byTag.get(tag);
      this.#byTag.delete(tag);
      callback?.(responses.getUint32(offset + 8, true));
      offset += RESPONSE_HEADER_BYTES + Math.ceil(responses.getUint32(offset, true) / 8) * 8;
    }
  }
}
