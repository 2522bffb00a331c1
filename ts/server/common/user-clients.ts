// Gives each restricted user its own client of the store. A client keeps its writes in order, so in a shared one every
// user would wait behind another's backlog, range deletion, locked keys or retried scripts. Administrators share one.
import { CALL_DEFAULTS, type KeyValueClient, type KeyValueClientOptions } from '../../client/key-value-client.js';
import type { Caller } from '../../kv/auth/access-control.js';

/**
 * The limit on a restricted user's batches in flight to a shard, for all threads. A batch is charged only after it has
 * run, so this limits the work that the user can put ahead of other users.
 */
const RESTRICTED_BATCHES_MAX = 4;
/** Unused clients stay open until there are this many clients, because a new client must register its sessions. */
const KEPT_MAX = 256;
/** The estimated memory of a small queued command. */
const COMMAND_BYTES = 512;
/** The shortest timeout that `KeyValueClient.close` accepts. */
export const CLOSE_AT_ONCE_MS = 1;

type Open<Client> = (options: Partial<KeyValueClientOptions>, user: string | undefined) => Client;

export class UserClients<Client extends KeyValueClient> {
  readonly #open: Open<Client>;
  readonly #queueBytesMax: number;
  readonly #restrictedBatchesMax: number;
  readonly #inUse: () => readonly Client[];
  /** The key of the administrators' client is undefined. */
  readonly #byUser = new Map<string | undefined, Client>();

  /**
   * @param memoryBytes - The listener's memory for requests. A client's queue can hold that much during an outage.
   * @param inUse - Returns the clients that connections or requests are using, and that must therefore stay open.
   */
  constructor(open: Open<Client>, memoryBytes: number, threadCount: number, inUse: () => readonly Client[]) {
    this.#open = open;
    this.#queueBytesMax = Math.max(memoryBytes, CALL_DEFAULTS.queueBytesMax);
    this.#restrictedBatchesMax = Math.ceil(RESTRICTED_BATCHES_MAX / threadCount);
    this.#inUse = inUse;
  }

  of(caller: Caller | undefined): Client {
    // Only a restricted user has a `fairShare`.
    const user = caller?.fairShare && caller.name;
    const existing = this.#byUser.get(user);
    if (existing !== undefined) return existing;
    if (this.#byUser.size >= KEPT_MAX) this.#closeUnused();
    const client: Client = this.#open(
      {
        queueBytesMax: this.#queueBytesMax,
        queueCommandsMax: this.#queueBytesMax / COMMAND_BYTES,
        sessionBatchesMax: user === undefined ? undefined : this.#restrictedBatchesMax,
        // The user's next request gets a new client.
        onFailed: () => {
          if (this.#byUser.get(user) === client) this.#byUser.delete(user);
        },
      },
      user,
    );
    this.#byUser.set(user, client);
    return client;
  }

  /**
   * Call this once the connections have closed. Commands that are unfinished after `timeoutMs` are discarded. They
   * would otherwise be sent again when the quorum returns, long after their senders have repeated them on another node.
   */
  async closeAll(timeoutMs = CLOSE_AT_ONCE_MS): Promise<void> {
    const clients = [...this.#byUser.values()];
    this.#byUser.clear();
    await Promise.all(clients.map((client) => client.close({ timeoutMs })));
  }

  #closeUnused(): void {
    const inUse = new Set(this.#inUse());
    for (const [user, client] of this.#byUser) {
      if (user === undefined || inUse.has(client)) continue;
      this.#byUser.delete(user);
      void client.close({ timeoutMs: CLOSE_AT_ONCE_MS });
    }
  }
}
