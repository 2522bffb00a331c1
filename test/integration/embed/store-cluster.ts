import assert from 'node:assert/strict';
import { join } from 'node:path';
import { setTimeout } from 'node:timers/promises';
import type { Logger } from '../../../ts/base/logger.js';
import { Store } from '../../../ts/index.js';

/** A cluster of embedded stores that a test can open and close individually. */
export class StoreCluster {
  readonly #dir: string;
  readonly #peers: Record<number, string>;
  readonly #stores = new Map<number, Store>();
  readonly #logWaiters: { event: string; done: () => void }[] = [];

  /** @param peers - The peer address of each node, by node id. */
  constructor(dir: string, peers: Record<number, string>) {
    this.#dir = dir;
    this.#peers = peers;
  }

  dataDir(id: number): string {
    return join(this.#dir, `node-${id}`);
  }

  optionsOf(id: number) {
    return { dir: this.dataDir(id), id, peers: this.#peers, electionTimeoutMs: 500, heartbeatIntervalMs: 50 };
  }

  /** Opens the stores with these node ids concurrently. */
  async open(...ids: number[]): Promise<void> {
    const notifyLogWaiters = (_: string, fields?: Readonly<Record<string, unknown>>): void => {
      for (const { done } of this.#logWaiters.filter((waiter) => waiter.event === fields?.event)) done();
    };
    const logger: Logger = {
      debug: notifyLogWaiters,
      info: notifyLogWaiters,
      warn: notifyLogWaiters,
      error: notifyLogWaiters,
    };
    const started = ids.map((id) => Store.open({ ...this.optionsOf(id), logger }));
    for (const [i, store] of (await Promise.all(started)).entries()) this.#stores.set(ids[i] ?? 0, store);
  }

  store(id: number): Store {
    const store = this.#stores.get(id);
    assert.ok(store !== undefined);
    return store;
  }

  async close(...ids: number[]): Promise<void> {
    await Promise.all(ids.map((id) => this.store(id).close()));
    for (const id of ids) this.#stores.delete(id);
  }

  /** Resolves when any of the stores logs a line with this `event` field. */
  waitForLog(event: string): Promise<void> {
    return new Promise((done) => {
      this.#logWaiters.push({ event, done });
    });
  }

  /** Resolves when node `id` reports a connection to node `peerId`. */
  async waitUntilConnected(id: number, peerId: number): Promise<void> {
    for (;;) {
      const { nodes } = await this.store(id).status();
      const self = nodes.find((node) => node.id === id);
      if (self?.peers?.some((peer) => peer.id === peerId && peer.connected)) return;
      await setTimeout(5);
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.close(...this.#stores.keys());
  }
}
