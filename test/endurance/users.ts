// The client workloads of the endurance test. Each runs continuously, checks its results and tolerates no error.
import assert from 'node:assert/strict';
import { EventEmitter, once } from 'node:events';
import { setTimeout as delay } from 'node:timers/promises';
import type { Client } from '../../ts/client.js';
import type { Prng } from '../../ts/simulation/chance.js';
import { PLACES, sumByGetMany, type Text, transfer } from '../support/bank.js';
import { seededBytes } from '../support/seeds.js';

/** The first key of each shard. */
export const SHARDS = PLACES.slice(0, 8);
export const COUNTERS = SHARDS.map((place) => `${place}/counter`);

/** The mean pause between two steps of a workload. It leaves most of a two-core machine to the nodes. */
const PAUSE_MS = 40;
const TTL_MS = 1_000;
const BULK_KEYS = 20_000;
const BULK_AT_ONCE = 16;
const LOCK = 'c/lock';

export class Users {
  /** The last acknowledged value of each counter. */
  readonly counts = COUNTERS.map(() => 0);
  /** Rejects with the first failure of any workload. Never resolves. */
  readonly failed: Promise<never>;
  steps = 0;
  readonly #longestMs = new Map<string, number>();
  readonly #chance: Prng;
  readonly #stop = new AbortController();
  readonly #news = new EventEmitter().setMaxListeners(0);
  readonly #loops: Promise<void>[] = [];
  /** The last value that each counter's watcher has received. */
  readonly #seen = COUNTERS.map(() => 0);
  #transfers = 0;
  #token = 0;
  #isLocked = false;

  constructor(chance: Prng) {
    this.#chance = chance;
    this.failed = once(this.#news, 'never') as Promise<never>;
  }

  async start(clients: readonly Client[]): Promise<void> {
    const any = (): Text => this.#chance.pick(clients).as('utf8', 'utf8');
    await Promise.all(COUNTERS.map((_, i) => this.#watch(any(), i)));
    for (const i of COUNTERS.keys()) this.#loop('count', any(), (kv) => this.#count(kv, i));
    for (const client of clients) {
      const kv = client.as('utf8', 'utf8');
      this.#loop('transfer', kv, () => this.#transfer(kv));
      this.#loop('audit', kv, async () => assert.equal(await sumByGetMany(kv), 0, 'the balances must sum to 0'));
      this.#loop('lock', kv, () => this.#lock(kv));
    }
    this.#loop('expire', any(), (kv) => this.#expire(kv));
    this.#loop('bulk', any(), (kv) => this.#bulk(kv));
  }

  /** Formats the duration of each workload's slowest step since the last call, and resets these durations. */
  takeLongest(): string {
    const longest = [...this.#longestMs].sort().map(([name, ms]) => `${name} ${ms.toFixed(0)}`);
    this.#longestMs.clear();
    return longest.join(', ');
  }

  /** Resolves when each counter has advanced and its watcher has received the change. */
  async progress(): Promise<void> {
    await this.#until(this.counts.map((count) => count + 2));
  }

  async stop(): Promise<void> {
    this.#stop.abort();
    await Promise.all(this.#loops);
  }

  /**
   * Asserts that the store holds the acknowledged values and that the watchers received every change. Call it after
   * `stop`.
   */
  async verify(kv: Text): Promise<void> {
    await this.#until(this.counts);
    const found = await kv.getMany([...COUNTERS, 'a/transfers']);
    assert.deepEqual(
      found.map((entry) => Number(entry?.value)),
      [...this.counts, this.#transfers],
    );
    assert.equal(await sumByGetMany(kv), 0);
  }

  async #until(counts: readonly number[]): Promise<void> {
    while (counts.some((count, i) => (this.#seen[i] ?? 0) < count)) await once(this.#news, 'seen');
  }

  #loop(name: string, kv: Text, step: (kv: Text) => Promise<void>): void {
    const run = async (): Promise<void> => {
      while (!this.#stop.signal.aborted) {
        const begun = performance.now();
        await step(kv);
        this.#longestMs.set(name, Math.max(this.#longestMs.get(name) ?? 0, performance.now() - begun));
        this.steps++;
        await delay(this.#chance.exponential(PAUSE_MS));
      }
    };
    this.#loops.push(run().catch(this.#fail));
  }

  readonly #fail = (error: unknown): void => {
    if (this.#news.listenerCount('error') > 0) this.#news.emit('error', error);
  };

  /** Checks that an increment is applied exactly once, and that the next read sees it. */
  async #count(kv: Text, i: number): Promise<void> {
    const key = COUNTERS[i] ?? '';
    const { value } = await kv.increment(key, 1);
    assert.equal(value, (this.counts[i] ?? 0) + 1, key);
    this.counts[i] = value;
    assert.equal(await kv.get(key), String(value), key);
  }

  /**
   * Checks that a watch delivers each change once and in order. Resolves when the watch has started. The watch ends
   * when its client closes.
   */
  async #watch(kv: Text, i: number): Promise<void> {
    const key = COUNTERS[i] ?? '';
    const begun = once(this.#news, key);
    const follow = async (): Promise<void> => {
      for await (const { changes } of kv.watch({ key }).batches()) {
        this.#news.emit(key);
        for (const change of changes) {
          this.#seen[i] = (this.#seen[i] ?? 0) + 1;
          assert.equal(change.type === 'put' && change.value, String(this.#seen[i]), `the watch of ${key} skipped or repeated a change`);
        }
        this.#news.emit('seen');
      }
    };
    follow().catch(this.#fail);
    await begun;
  }

  /** Makes a cross-shard transfer. The audit workload checks that transfers are atomic. */
  async #transfer(kv: Text): Promise<void> {
    await transfer(kv, this.#chance, 'a/transfers');
    this.#transfers++;
  }

  /** Checks that the lock has one holder at a time, and that fencing tokens increase. */
  async #lock(kv: Text): Promise<void> {
    await using held = await kv.lock(LOCK, { ttlMs: 30_000 });
    assert.ok(!this.#isLocked && held.token > this.#token, `two holders at once, or fencing token ${held.token} is not above ${this.#token}`);
    [this.#isLocked, this.#token] = [true, held.token];
    const when = [{ key: LOCK, revision: held.token }];
    assert.ok((await kv.transact([{ increment: 'f/guarded', by: 1 }], { when })).ok, 'the lock was lost');
    this.#isLocked = false;
  }

  /** Checks that a key expires, and not before its TTL has passed. */
  async #expire(kv: Text): Promise<void> {
    const key = `${this.#chance.pick(SHARDS)}/brief/${this.steps}`;
    const begun = performance.now();
    await kv.put(key, 'here', { ttlMs: TTL_MS });
    while (await kv.has(key)) await delay(PAUSE_MS);
    assert.ok(performance.now() - begun >= TTL_MS, `${key} expired before its TTL`);
  }

  /** Writes bulk data, to fill the logs and the SST files. */
  async #bulk(kv: Text): Promise<void> {
    const writes = Array.from({ length: BULK_AT_ONCE }, () => {
      const n = this.#chance.below(BULK_KEYS);
      return kv.put(`${SHARDS[n % SHARDS.length]}/bulk/${n}`, seededBytes(1_024, n).toString('hex'));
    });
    await Promise.all(writes);
  }
}
