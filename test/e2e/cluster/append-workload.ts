import assert from 'node:assert/strict';
import type { Client } from '../../../ts/client.js';
import { EraftError } from '../../../ts/client.js';

/**
 * The numbers that one writer has tried to append, by outcome. `rejected` appends are known not to be applied, and
 * `unknown` ones failed but may have been applied.
 */
interface WriterOutcomes {
  readonly key: string;
  readonly acknowledged: Set<number>;
  readonly rejected: Set<number>;
  readonly unknown: Set<number>;
}

/**
 * A workload in which each writer appends `1;`, `2;`, … to its own key, one append at a time.
 *
 * A lost or duplicated append stays visible in the value, so it is enough to check the final values. Each acknowledged
 * number must occur exactly once, a rejected number never, and a number with an unknown outcome at most once. All
 * numbers must be in ascending order.
 */
export class AppendWorkload {
  readonly #clients: readonly Client[];
  readonly #writers: WriterOutcomes[] = [];
  #writerLoops: Promise<void>[] = [];
  #stopping = false;
  /** The pending `waitForWrites` calls. Each resolves when the total of acknowledged appends reaches its `count`. */
  #waiters: { count: number; resolve: () => void }[] = [];

  constructor(clients: readonly Client[]) {
    this.#clients = clients;
  }

  get acknowledged(): number {
    return this.#writers.reduce((sum, writer) => sum + writer.acknowledged.size, 0);
  }

  get rejected(): number {
    return this.#writers.reduce((sum, writer) => sum + writer.rejected.size, 0);
  }

  get unknown(): number {
    return this.#writers.reduce((sum, writer) => sum + writer.unknown.size, 0);
  }

  /** Starts the writers, and spreads them over the clients. */
  start(writerCount: number): void {
    for (let i = 0; i < writerCount; i++) {
      const writer = {
        key: `writer-${i}`,
        acknowledged: new Set<number>(),
        rejected: new Set<number>(),
        unknown: new Set<number>(),
      };
      this.#writers.push(writer);
      const client = this.#clients[i % this.#clients.length];
      assert.ok(client);
      this.#writerLoops.push(this.#runWriter(client, writer));
    }
  }

  /** Resolves when `count` more appends have been acknowledged. */
  async waitForWrites(count: number): Promise<void> {
    const target = this.acknowledged + count;
    await new Promise<void>((resolve) => this.#waiters.push({ count: target, resolve }));
  }

  async stop(): Promise<void> {
    this.#stopping = true;
    await Promise.all(this.#writerLoops);
  }

  /** Reads each writer's key, and checks its value against the recorded outcomes. */
  async verify(client: Client): Promise<void> {
    // A view of the client whose keys and values are strings.
    const kv = client.as('utf8', 'utf8');
    for (const writer of this.#writers) {
      const value = (await kv.get(writer.key, { timeoutMs: 20_000 })) ?? '';
      const numbers = value.split(';').slice(0, -1).map(Number);
      const occurrences = new Map<number, number>();
      for (const n of numbers) occurrences.set(n, (occurrences.get(n) ?? 0) + 1);
      for (const n of writer.acknowledged)
        assert.equal(occurrences.get(n), 1, `${writer.key}: acknowledged ${n} occurs ${occurrences.get(n) ?? 0} times`);
      for (const n of writer.rejected)
        assert.equal(occurrences.get(n), undefined, `${writer.key}: rejected ${n} was applied`);
      for (const [n, times] of occurrences) {
        assert.equal(times, 1, `${writer.key}: ${n} was applied ${times} times`);
        assert.ok(writer.acknowledged.has(n) || writer.unknown.has(n), `${writer.key}: ${n} was never written`);
      }
      const outOfOrder = numbers.find((n, i) => n < (numbers[i - 1] ?? 0));
      assert.equal(outOfOrder, undefined, `${writer.key}: ${outOfOrder} was applied out of order`);
    }
  }

  async #runWriter(client: Client, writer: WriterOutcomes): Promise<void> {
    for (let n = 1; !this.#stopping; n++) {
      try {
        await client.append(writer.key, `${n};`, { timeoutMs: 10_000 });
        writer.acknowledged.add(n);
        this.#notifyWaiters();
      } catch (error) {
        if (!EraftError.is(error)) throw error;
        if (error.code === 'ERAFT_CLOSED') return; // the test has already failed and closed the client
        assert.ok(error.outcome === 'unknown' || error.outcome === 'not-applied', `${error.code} has no outcome`);
        (error.outcome === 'unknown' ? writer.unknown : writer.rejected).add(n);
      }
    }
  }

  #notifyWaiters(): void {
    const total = this.acknowledged;
    const due = this.#waiters.filter((waiter) => waiter.count <= total);
    this.#waiters = this.#waiters.filter((waiter) => waiter.count > total);
    for (const waiter of due) waiter.resolve();
  }
}
