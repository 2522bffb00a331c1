// The client workloads of the endurance test. Each runs continuously, checks its results and tolerates no error.
import assert from 'node:assert/strict';
import { EventEmitter, once } from 'node:events';
import { setTimeout as delay } from 'node:timers/promises';
import type { Client } from '../../ts/client.js';
import type { Prng } from '../../ts/simulation/prng.js';
import { ACCOUNT_PREFIXES, sumByGetMany, type TextKeyValue, transfer } from '../support/bank.js';
import { seededBytes } from '../support/seeds.js';

/** The first key of each shard. */
export const SHARD_PREFIXES = ACCOUNT_PREFIXES.slice(0, 8);
/** The keys of the counters, one per shard. */
export const COUNTER_KEYS = SHARD_PREFIXES.map((prefix) => `${prefix}/counter`);

/** The mean pause between two steps of a workload. It leaves most of a two-core machine to the nodes. */
const PAUSE_MS = 40;
const TTL_MS = 1_000;
const BULK_KEY_COUNT = 20_000;
const BULK_CONCURRENCY = 16;
const LOCK_KEY = 'c/lock';

export class Workloads {
  /** The last acknowledged value of each counter. */
  readonly acknowledgedCounts = COUNTER_KEYS.map(() => 0);
  /** Rejects with the first failure of any workload. Never resolves. */
  readonly failed: Promise<never>;
  /** The number of completed steps. A step is one iteration of a workload's loop. */
  steps = 0;
  readonly #slowestMs = new Map<string, number>();
  readonly #prng: Prng;
  readonly #stop = new AbortController();
  /**
   * Emits 'error' when a workload fails. Whenever a watcher receives a batch of changes, emits the counter's key and
   * then 'seen'.
   */
  readonly #events = new EventEmitter().setMaxListeners(0);
  readonly #loops: Promise<void>[] = [];
  /** The last value that each counter's watcher has received. */
  readonly #watchedCounts = COUNTER_KEYS.map(() => 0);
  #transfers = 0;
  #lastFencingToken = 0;
  #isLocked = false;

  constructor(prng: Prng) {
    this.#prng = prng;
    // The event 'never' is never emitted, but `once` rejects when `#fail` emits 'error'.
    this.failed = once(this.#events, 'never') as Promise<never>;
  }

  async start(clients: readonly Client[]): Promise<void> {
    const randomClient = (): TextKeyValue => this.#prng.pick(clients).as('utf8', 'utf8');
    await Promise.all(COUNTER_KEYS.map((_, i) => this.#watch(randomClient(), i)));
    for (const i of COUNTER_KEYS.keys()) this.#loop('count', randomClient(), (kv) => this.#incrementCounter(kv, i));
    for (const client of clients) {
      const kv = client.as('utf8', 'utf8');
      this.#loop('transfer', kv, () => this.#transfer(kv));
      this.#loop('audit', kv, async () => assert.equal(await sumByGetMany(kv), 0, 'the balances must sum to 0'));
      this.#loop('lock', kv, () => this.#checkLock(kv));
    }
    this.#loop('expire', randomClient(), (kv) => this.#checkExpiry(kv));
    this.#loop('bulk', randomClient(), (kv) => this.#writeBulk(kv));
  }

  /** Formats the duration of each workload's slowest step since the last call, and resets these durations. */
  takeSlowestSteps(): string {
    const slowest = [...this.#slowestMs].sort().map(([name, ms]) => `${name} ${ms.toFixed(0)}`);
    this.#slowestMs.clear();
    return slowest.join(', ');
  }

  /** Resolves when each counter has advanced and its watcher has received the change. */
  async waitForProgress(): Promise<void> {
    // Wait for two increments, because the first may have been applied before this call.
    await this.#waitForWatchers(this.acknowledgedCounts.map((count) => count + 2));
  }

  async stop(): Promise<void> {
    this.#stop.abort();
    await Promise.all(this.#loops);
  }

  /**
   * Asserts that the store holds the acknowledged values and that the watchers received every change. Call it after
   * `stop`.
   */
  async verify(kv: TextKeyValue): Promise<void> {
    await this.#waitForWatchers(this.acknowledgedCounts);
    const entries = await kv.getMany([...COUNTER_KEYS, 'a/transfers']);
    assert.deepEqual(
      entries.map((entry) => Number(entry?.value)),
      [...this.acknowledgedCounts, this.#transfers],
    );
    assert.equal(await sumByGetMany(kv), 0);
  }

  async #waitForWatchers(targets: readonly number[]): Promise<void> {
    while (targets.some((count, i) => (this.#watchedCounts[i] ?? 0) < count)) await once(this.#events, 'seen');
  }

  #loop(name: string, kv: TextKeyValue, step: (kv: TextKeyValue) => Promise<void>): void {
    const run = async (): Promise<void> => {
      while (!this.#stop.signal.aborted) {
        const startedAt = performance.now();
        await step(kv);
        this.#slowestMs.set(name, Math.max(this.#slowestMs.get(name) ?? 0, performance.now() - startedAt));
        this.steps++;
        await delay(this.#prng.exponential(PAUSE_MS));
      }
    };
    this.#loops.push(run().catch(this.#fail));
  }

  readonly #fail = (error: unknown): void => {
    if (this.#events.listenerCount('error') > 0) this.#events.emit('error', error);
  };

  /** Checks that an increment is applied exactly once, and that the next read sees it. */
  async #incrementCounter(kv: TextKeyValue, i: number): Promise<void> {
    const key = COUNTER_KEYS[i] ?? '';
    const { value } = await kv.increment(key, 1);
    assert.equal(value, (this.acknowledgedCounts[i] ?? 0) + 1, key);
    this.acknowledgedCounts[i] = value;
    assert.equal(await kv.get(key), String(value), key);
  }

  /**
   * Checks that a watch delivers each change once and in order. Resolves when the watch has started. The watch ends
   * when its client closes.
   */
  async #watch(kv: TextKeyValue, i: number): Promise<void> {
    const key = COUNTER_KEYS[i] ?? '';
    const watchStarted = once(this.#events, key);
    const follow = async (): Promise<void> => {
      for await (const { changes } of kv.watch({ key }).batches()) {
        this.#events.emit(key);
        for (const change of changes) {
          this.#watchedCounts[i] = (this.#watchedCounts[i] ?? 0) + 1;
          assert.equal(
            change.type === 'put' && change.value,
            String(this.#watchedCounts[i]),
            `the watch of ${key} skipped or repeated a change`,
          );
        }
        this.#events.emit('seen');
      }
    };
    follow().catch(this.#fail);
    await watchStarted;
  }

  /**
   * Moves money between two random accounts in one cross-shard transaction, which also increments 'a/transfers'. The
   * audit workload checks that transfers are atomic.
   */
  async #transfer(kv: TextKeyValue): Promise<void> {
    await transfer(kv, this.#prng, 'a/transfers');
    this.#transfers++;
  }

  /**
   * Checks that the lock has one holder at a time, and that its fencing token (the revision at which it was acquired)
   * increases.
   */
  async #checkLock(kv: TextKeyValue): Promise<void> {
    await using lock = await kv.lock(LOCK_KEY, { ttlMs: 30_000 });
    assert.ok(
      !this.#isLocked && lock.token > this.#lastFencingToken,
      `two holders at once, or fencing token ${lock.token} is not above ${this.#lastFencingToken}`,
    );
    [this.#isLocked, this.#lastFencingToken] = [true, lock.token];
    // The transaction succeeds only if this client still holds the lock.
    const when = [{ key: LOCK_KEY, revision: lock.token }];
    assert.ok((await kv.transact([{ increment: 'f/guarded', by: 1 }], { when })).ok, 'the lock was lost');
    this.#isLocked = false;
  }

  /** Checks that a key expires, and not before its TTL has passed. */
  async #checkExpiry(kv: TextKeyValue): Promise<void> {
    const key = `${this.#prng.pick(SHARD_PREFIXES)}/brief/${this.steps}`;
    const startedAt = performance.now();
    await kv.put(key, 'here', { ttlMs: TTL_MS });
    while (await kv.has(key)) await delay(PAUSE_MS);
    assert.ok(performance.now() - startedAt >= TTL_MS, `${key} expired before its TTL`);
  }

  /** Writes bulk data, to fill the logs and the SST files. */
  async #writeBulk(kv: TextKeyValue): Promise<void> {
    const writes = Array.from({ length: BULK_CONCURRENCY }, () => {
      const n = this.#prng.below(BULK_KEY_COUNT);
      return kv.put(`${SHARD_PREFIXES[n % SHARD_PREFIXES.length]}/bulk/${n}`, seededBytes(1_024, n).toString('hex'));
    });
    await Promise.all(writes);
  }
}
