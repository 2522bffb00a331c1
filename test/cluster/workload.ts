import assert from 'node:assert/strict';
import type { Client } from '../../ts/client.js';
import { EraftError } from '../../ts/client.js';

/** The outcome of each number that one writer has appended. */
interface Ledger {
  readonly key: string;
  readonly acknowledged: Set<number>;
  readonly refused: Set<number>;
  readonly unknown: Set<number>;
}

/**
 * A workload in which each writer appends `1;`, `2;`, … to its own key, one append at a time.
 *
 * A lost or duplicated append stays visible in the value, so it is enough to check the final values. Each acknowledged
 * number must occur exactly once, a rejected number never, and a number with an unknown outcome at most once. All
 * numbers must be in ascending order.
 */
export class Workload {
  readonly #clients: readonly Client[];
  readonly #ledgers: Ledger[] = [];
  #running: Promise<void>[] = [];
  #stopping = false;
  #waiters: { count: number; resolve: () => void }[] = [];

  constructor(clients: readonly Client[]) {
    this.#clients = clients;
  }

  get acknowledged(): number {
    return this.#ledgers.reduce((sum, ledger) => sum + ledger.acknowledged.size, 0);
  }

  get refused(): number {
    return this.#ledgers.reduce((sum, ledger) => sum + ledger.refused.size, 0);
  }

  get unknown(): number {
    return this.#ledgers.reduce((sum, ledger) => sum + ledger.unknown.size, 0);
  }

  start(writers: number): void {
    for (let i = 0; i < writers; i++) {
      const ledger = {
        key: `writer-${i}`,
        acknowledged: new Set<number>(),
        refused: new Set<number>(),
        unknown: new Set<number>(),
      };
      this.#ledgers.push(ledger);
      const client = this.#clients[i % this.#clients.length];
      assert.ok(client);
      this.#running.push(this.#write(client, ledger));
    }
  }

  /** Resolves when `count` more appends have been acknowledged. */
  async progress(count: number): Promise<void> {
    const goal = this.acknowledged + count;
    await new Promise<void>((resolve) => this.#waiters.push({ count: goal, resolve }));
  }

  async stop(): Promise<void> {
    this.#stopping = true;
    await Promise.all(this.#running);
  }

  /** Reads each writer's key, and checks its value against the recorded outcomes. */
  async verify(client: Client): Promise<void> {
    const text = client.as('utf8', 'utf8');
    for (const ledger of this.#ledgers) {
      const value = (await text.get(ledger.key, { timeoutMs: 20_000 })) ?? '';
      const numbers = value.split(';').slice(0, -1).map(Number);
      const found = new Map<number, number>();
      for (const n of numbers) found.set(n, (found.get(n) ?? 0) + 1);
      for (const n of ledger.acknowledged)
        assert.equal(found.get(n), 1, `${ledger.key}: acknowledged ${n} occurs ${found.get(n) ?? 0} times`);
      for (const n of ledger.refused) assert.equal(found.get(n), undefined, `${ledger.key}: rejected ${n} was applied`);
      for (const [n, times] of found) {
        assert.equal(times, 1, `${ledger.key}: ${n} was applied ${times} times`);
        assert.ok(ledger.acknowledged.has(n) || ledger.unknown.has(n), `${ledger.key}: ${n} was never written`);
      }
      const early = numbers.find((n, i) => n < (numbers[i - 1] ?? 0));
      assert.equal(early, undefined, `${ledger.key}: ${early} was applied out of order`);
    }
  }

  async #write(client: Client, ledger: Ledger): Promise<void> {
    for (let n = 1; !this.#stopping; n++) {
      try {
        await client.append(ledger.key, `${n};`, { timeoutMs: 10_000 });
        ledger.acknowledged.add(n);
        this.#tell();
      } catch (error) {
        if (!EraftError.is(error)) throw error;
        if (error.code === 'ERAFT_CLOSED') return; // the test has already failed and closed the client
        assert.ok(error.outcome === 'unknown' || error.outcome === 'not-applied', `${error.code} has no outcome`);
        (error.outcome === 'unknown' ? ledger.unknown : ledger.refused).add(n);
      }
    }
  }

  #tell(): void {
    const total = this.acknowledged;
    const due = this.#waiters.filter((waiter) => waiter.count <= total);
    this.#waiters = this.#waiters.filter((waiter) => waiter.count > total);
    for (const waiter of due) waiter.resolve();
  }
}
