import { RESPONSE_HEADER_BYTES } from '../../ts/storage/index.js';

/** One-shot callbacks for the storage engine's asynchronous responses, keyed by request tag. */
export class Awaited {
  readonly #byTag = new Map<number, (status: number) => void>();

  set(tag: number, heard: (status: number) => void): void {
    this.#byTag.set(tag, heard);
  }

  hear(answers: DataView): void {
    for (let at = 0; this.#byTag.size > 0 && at < answers.byteLength; ) {
      const tag = answers.getUint32(at + 4, true);
      const heard = this.#byTag.get(tag);
      this.#byTag.delete(tag);
      heard?.(answers.getUint32(at + 8, true));
      at += RESPONSE_HEADER_BYTES + Math.ceil(answers.getUint32(at, true) / 8) * 8;
    }
  }
}
