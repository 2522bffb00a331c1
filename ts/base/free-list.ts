/** Keeps buffers for reuse, up to a total size. The garbage collector gets those that do not fit. */
export class FreeList<T> {
  readonly #bytesMax: number;
  readonly #sizeOf: (buffer: T) => number;
  readonly #buffers: T[] = [];
  #bytes = 0;

  constructor(bytesMax: number, sizeOf: (buffer: T) => number) {
    this.#bytesMax = bytesMax;
    this.#sizeOf = sizeOf;
  }

  take(): T | undefined {
    const buffer = this.#buffers.pop();
    if (buffer !== undefined) this.#bytes -= this.#sizeOf(buffer);
    return buffer;
  }

  /** Like `take`, but searches for a buffer of at least `bytes`. Takes time linear in the number of buffers. */
  takeAtLeast(bytes: number): T | undefined {
    const index = this.#buffers.findLastIndex((buffer) => this.#sizeOf(buffer) >= bytes);
    if (index < 0) return undefined;
    this.#buffers.push(...this.#buffers.splice(index, 1));
    return this.take();
  }

  add(buffer: T): void {
    const bytes = this.#bytes + this.#sizeOf(buffer);
    if (bytes > this.#bytesMax) return;
    this.#bytes = bytes;
    this.#buffers.push(buffer);
  }

  clear(): void {
    this.#buffers.length = 0;
    this.#bytes = 0;
  }
}
