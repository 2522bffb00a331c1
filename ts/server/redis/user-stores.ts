// Gives each restricted user its own client of the store. A client keeps its writes in order, so in a shared one every
// user would wait behind another's backlog, range deletion, locked keys or retried scripts. Administrators share one.
import { CALL_DEFAULTS, type KeyValueClientOptions } from '../../client/key-value-client.js';
import type { Caller } from '../../kv/auth/access-control.js';
import type { RedisStore } from './store.js';

/** The work of a batch is charged only afterwards, so this limits how much of it a user can put ahead of others. */
const RESTRICTED_BATCHES_MAX = 4;
/** A client without connections is kept up to this number, because a new one must register sessions with the shards. */
const KEPT_MAX = 256;
/** The estimated memory of a small queued command. */
const COMMAND_BYTES = 512;

type OpenStore = (options: Partial<KeyValueClientOptions>, user: string | undefined) => RedisStore;

export class UserStores {
  readonly #open: OpenStore;
  readonly #queueBytesMax: number;
  readonly #inUse: () => readonly RedisStore[];
  readonly #byUser = new Map<string | undefined, RedisStore>();

  /** @param memoryBytes - The memory for Redis clients. A queue has room for all that they can send during an outage. */
  constructor(open: OpenStore, memoryBytes: number, inUse: () => readonly RedisStore[]) {
    this.#open = open;
    this.#queueBytesMax = Math.max(memoryBytes, CALL_DEFAULTS.queueBytesMax);
    this.#inUse = inUse;
  }

  of(caller: Caller | undefined): RedisStore {
    const user = caller?.fairShare && caller.name;
    const existing = this.#byUser.get(user);
    if (existing !== undefined) return existing;
    if (this.#byUser.size >= KEPT_MAX) this.#closeUnused();
    const store = this.#open(
      {
        queueBytesMax: this.#queueBytesMax,
        queueCommandsMax: this.#queueBytesMax / COMMAND_BYTES,
        sessionBatchesMax: user === undefined ? undefined : RESTRICTED_BATCHES_MAX,
      },
      user,
    );
    this.#byUser.set(user, store);
    return store;
  }

  /**
   * Discards all unfinished commands, once their connections have closed. They would otherwise be sent again when the
   * quorum returns, long after their clients have repeated them on another node.
   */
  async closeAll(): Promise<void> {
    const stores = [...this.#byUser.values()];
    this.#byUser.clear();
    await Promise.all(stores.map((store) => store.close({ timeoutMs: 1 })));
  }

  #closeUnused(): void {
    const inUse = new Set(this.#inUse());
    for (const [user, store] of this.#byUser) {
      if (user === undefined || inUse.has(store)) continue;
      this.#byUser.delete(user);
      void store.close({ timeoutMs: 1 });
    }
  }
}
