import type { SystemKeys } from '../../../ts/placement/system-keys.js';
import type { SystemCommand } from '../../../ts/proto/system-frames.js';

/** An in-memory implementation of SystemKeys, the replicated key-value pairs that hold the cluster's metadata. */
export class MemorySystemKeys implements SystemKeys {
  readonly #values: Map<string, string>;
  #counter = 0;
  /** The number of deletes of keys that did not exist. */
  missedDeletes = 0;

  constructor(initial: Readonly<Record<string, string>> = {}) {
    this.#values = new Map(Object.entries(initial));
  }

  get size(): number {
    return this.#values.size;
  }

  scan(prefix: string, limit = Number.POSITIVE_INFINITY, reverse = false): Promise<ReadonlyMap<string, string>> {
    const found = [...this.#values].filter(([key]) => key.startsWith(prefix)).sort(([a], [b]) => (a < b ? -1 : 1));
    return Promise.resolve(new Map((reverse ? found.reverse() : found).slice(0, limit)));
  }

  write(commands: readonly SystemCommand[], ifAbsentKey = ''): Promise<boolean> {
    if (this.#values.has(ifAbsentKey)) return Promise.resolve(false);
    for (const command of commands) {
      if ('put' in command) this.#values.set(command.put, command.value);
      else if ('delete' in command && !this.#values.delete(command.delete)) this.missedDeletes += 1;
    }
    return Promise.resolve(true);
  }

  incrementCounter(): Promise<number> {
    this.#counter += 1;
    return Promise.resolve(this.#counter);
  }
}
