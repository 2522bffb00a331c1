import type { Redis } from '../../cli/libraries/ioredis.js';

/**
 * Notices that a Redis server is written to during an import, in which case SCAN may miss keys. Expiry does not count
 * as a write.
 *
 * INFO reports the number of changes since the last save. A save resets that number, so across a save or a resumed
 * import, the calls of write commands are compared instead. Those include calls that changed nothing.
 */
export class WriteDetector {
  readonly #redis: Redis;
  readonly #writeCommands: ReadonlySet<string>;
  #calls: number | undefined;
  /** What identifies the last save, and the number of changes since. Undefined before the first `poll`. */
  #lastSave: { readonly id: string; readonly changes: number } | undefined;

  /** @param resumedCalls - The value of `calls` in the import that is being resumed. */
  constructor(redis: Redis, writeCommands: ReadonlySet<string>, resumedCalls: number | undefined) {
    this.#redis = redis;
    this.#writeCommands = writeCommands;
    this.#calls = resumedCalls;
  }

  /** The total calls of write commands at the last `poll`. */
  get calls(): number | undefined {
    return this.#calls;
  }

  /** Returns whether the server was written to since the previous `poll`. */
  async poll(): Promise<boolean> {
    const info = (await Promise.all([this.#redis.info('persistence'), this.#redis.info('commandstats')])).join('\n');
    const changes = Number(/^rdb_changes_since_last_save:(\d+)/m.exec(info)?.[1]);
    const saveId = String(info.match(/^rdb_(saves|last_save_time):\d+/gm));
    let calls = 0;
    for (const [, name = '', count] of info.matchAll(/^cmdstat_([^:]+):calls=(\d+)/gm))
      if (this.#writeCommands.has(name)) calls += Number(count);
    const hasMoreChanges = this.#lastSave !== undefined && changes > this.#lastSave.changes;
    const hasMoreCalls = this.#calls !== undefined && calls > this.#calls;
    const mayHaveSaved = saveId !== this.#lastSave?.id;
    this.#lastSave = { id: saveId, changes };
    this.#calls = calls;
    return hasMoreChanges || (mayHaveSaved && hasMoreCalls);
  }
}
