const ENTRY_OVERHEAD_BYTES = 256;

/** A size-limited map from names to bytes that evicts the least recently used entries. */
export class LruCache {
  readonly #entries = new Map<string, Buffer>();
  readonly #bytesMax: number;
  #bytes = 0;

  constructor(bytesMax: number) {
    this.#bytesMax = bytesMax;
  }

  get(name: string): Buffer | undefined {
    const found = this.#entries.get(name);
    // Reinsert the entry, so that the map stays ordered from least to most recently used.
    if (found !== undefined && this.#entries.delete(name)) this.#entries.set(name, found);
    return found;
  }

  /** Stores a copy of `bytes`, unless `name` is already present. */
  add(name: string, bytes: Uint8Array): void {
    if (this.get(name) !== undefined) return;
    // Unlike `Buffer.from(bytes)`, this copy does not keep one of Node's shared pool buffers alive.
    this.#entries.set(name, Buffer.from(new Uint8Array(bytes).buffer));
    this.#bytes += ENTRY_OVERHEAD_BYTES + bytes.length;
    for (const [oldest, { length }] of this.#entries) {
      if (this.#bytes <= this.#bytesMax) break;
      this.#entries.delete(oldest);
      this.#bytes -= ENTRY_OVERHEAD_BYTES + length;
    }
  }

  clear(): void {
    this.#entries.clear();
    this.#bytes = 0;
  }
}
