import type { SystemKeys } from '../../ts/cluster/rows.js';
import type { SystemCommand } from '../../ts/proto/system-frames.js';

/** An in-memory implementation of SystemKeys. */
export class MemoryRows implements SystemKeys {
  readonly #rows: Map<string, string>;
  #count = 0;
  /** The number of deletes of keys that did not exist. */
  deletedNothing = 0;

  constructor(rows: Readonly<Record<string, string>> = {}) {
    this.#rows = new Map(Object.entries(rows));
  }

  get size(): number {
    return this.#rows.size;
  }

  scan(prefix: string, limit = Number.POSITIVE_INFINITY, reverse = false): Promise<ReadonlyMap<string, string>> {
    const found = [...this.#rows].filter(([key]) => key.startsWith(prefix)).sort(([a], [b]) => (a < b ? -1 : 1));
    return Promise.resolve(new Map((reverse ? found.reverse() : found).slice(0, limit)));
  }

  write(commands: readonly SystemCommand[], absent = ''): Promise<boolean> {
    if (this.#rows.has(absent)) return Promise.resolve(false);
    for (const command of commands) {
      if ('put' in command) this.#rows.set(command.put, command.value);
      else if ('delete' in command && !this.#rows.delete(command.delete)) this.deletedNothing += 1;
    }
    return Promise.resolve(true);
  }

  incrementCounter(): Promise<number> {
    this.#count += 1;
    return Promise.resolve(this.#count);
  }
}
