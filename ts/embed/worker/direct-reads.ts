// Synchronous reads on the application's thread, from the storage of a node that runs in a worker.
//
// SAFETY: a thread other than the node's serves reads.
// Claim:   a linearizable read sees every acknowledged write, and no read starts on a replica that the node has
//          revoked.
// Why:     a linearizable read needs a read lease. The storage engine checks it, and ends it if the worker exits. The
//          worker changes the version in shared memory before it sends new routes, so the old ones are unusable even
//          while this thread receives no messages. The state machine reports a miss for a key that a split has moved.
// Tested:  test/integration/embed/worker.test.ts
import type { Bytes } from '../../base/bytes.js';
import { partitionPoint } from '../../base/search.js';
import type { ReadRoutes } from '../../kv/reads/read-routes.js';
import { type CachedValue, ValueLookup } from '../../kv/reads/value-lookup.js';
import { attachStorage, type Storage } from '../../storage/index.js';
import { SLOT } from './protocol.js';

export class DirectReads {
  readonly #slots: Int32Array;
  #storage: Storage | undefined;
  #reader: ValueLookup | undefined;
  #routes: ReadRoutes = { starts: [], groups: [], error: undefined };
  #routesVersion = 0;

  constructor(slots: Int32Array) {
    this.#slots = slots;
  }

  attach(token: number): void {
    try {
      this.#storage = attachStorage(token, /* onProgress */ () => undefined);
      this.#reader = new ValueLookup(this.#storage.stateMachine);
    } catch {
      // The storage has closed in the meantime. Every read is then a miss.
    }
  }

  setRoutes(routes: ReadRoutes, version: number): void {
    this.#routes = routes;
    this.#routesVersion = version;
  }

  /** See `CachedReads.getCached`. */
  getCached(key: Bytes): CachedValue {
    if (this.#routes.error !== undefined) throw this.#routes.error;
    return this.#lookUp(key, /* isLinearizable */ false);
  }

  /** See `CachedReads.tryRead`. */
  tryRead(key: Bytes, isLinearizable: boolean): CachedValue {
    try {
      const value = this.#lookUp(key, isLinearizable);
      if (value !== null) (this.#slots[SLOT.directReads] as number)++;
      return value;
    } catch {
      return null;
    }
  }

  /** Stops reading at once. If the worker has died, this also closes the storage and unlocks the directory. */
  async detach(): Promise<void> {
    this.#reader = undefined;
    await this.#storage?.close();
  }

  #lookUp(key: Bytes, isLinearizable: boolean): CachedValue {
    const reader = this.#reader;
    if (reader === undefined || !reader.setKey(key)) return null;
    if (Atomics.load(this.#slots, SLOT.routesVersion) !== this.#routesVersion) return null;
    const { starts, groups } = this.#routes;
    const group = groups[starts.length > 1 ? indexOfShard(starts, reader.latin1Key) : 0];
    return group === undefined ? null : reader.read(group, /* needsLease */ isLinearizable);
  }
}

function indexOfShard(starts: readonly string[], key: string): number {
  return partitionPoint(starts, (start) => start <= key) - 1;
}
