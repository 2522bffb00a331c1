import { RESPONSE_HEADER_BYTES } from '../../ts/storage/index.js';

/** One-shot callbacks for the storage engine's asynchronous responses, keyed by request tag. */
export class ResponseCallbacks {
  readonly #byTag = new Map<number, (status: number) => void>();

  set(tag: number, callback: (status: number) => void): void {
    this.#byTag.set(tag, callback);
  }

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
