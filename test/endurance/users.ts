// Programs that use the store without a pause. Each knows what it must be answered, and none expects any error.
import assert from 'node:assert/strict';
import { EventEmitter, once } from 'node:events';
import { setTimeout as delay } from 'node:timers/promises';
import type { Client } from '../../ts/client.js';
import type { Chance } from '../../ts/simulation/chance.js';
import { PLACES, sumByGetMany, type Text, transfer } from '../support/bank.js';
import { seededBytes } from '../support/seeds.js';

/** Each begins a shard. */
export const SHARDS = PLACES.slice(0, 8);
export const COUNTERS = SHARDS.map((place) => `${place}/counter`);

/** Between two steps of a user: they leave most of two processors to the nodes. */
const PAUSE_MS = 40;
const TTL_MS = 1_000;
const BULK_KEYS = 20_000;
const BULK_AT_ONCE = 16;
const LOCK = 'c/lock';

export class Users {
  /** By counter: what its writer was told last. */
  readonly counts = COUNTERS.map(() => 0);
  /** Rejects with the first thing that is wrong. */
  readonly failed: Promise<never>;
  steps = 0;
  readonly #longestMs = new Map<string, number>();
  readonly #chance: Chance;
  readonly #stop = new AbortController();
  readonly #news = new EventEmitter().setMaxListeners(0);
  readonly #loops: Promise<void>[] = [];
  /** By counter: what its watcher has seen last. */
  readonly #seen = COUNTERS.map(() => 0);
  #transfers = 0;
  #token = 0;
  #isLocked = false;

  constructor(chance: Chance) {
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
      this.#loop('audit', kv, async () => assert.equal(await sumByGetMany(kv), 0, 'the sum of all accounts'));
      this.#loop('lock', kv, () => this.#lock(kv));
    }
    this.#loop('expire', any(), (kv) => this.#expire(kv));
    this.#loop('bulk', any(), (kv) => this.#bulk(kv));
  }

  /** The longest step of each kind since the last call, in words. */
  takeLongest(): string {
    const longest = [...this.#longestMs].sort().map(([name, ms]) => `${name} ${ms.toFixed(0)}`);
    this.#longestMs.clear();
    return longest.join(', ');
  }

  /** Resolves when each counter has got on, and its watcher has seen that. */
  async progress(): Promise<void> {
    await this.#until(this.counts.map((count) => count + 2));
  }

  async stop(): Promise<void> {
    this.#stop.abort();
    await Promise.all(this.#loops);
  }

  /** Once stopped: the store holds what they were told, and the watchers have seen it all. */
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

  /** Each write happens once, and a read sees it. */
  async #count(kv: Text, i: number): Promise<void> {
    const key = COUNTERS[i] ?? '';
    const { value } = await kv.increment(key, 1);
    assert.equal(value, (this.counts[i] ?? 0) + 1, key);
    this.counts[i] = value;
    assert.equal(await kv.get(key), String(value), key);
  }

  /** Each change comes once, and in order. Resolves when the watch has begun; it ends with its client. */
  async #watch(kv: Text, i: number): Promise<void> {
    const key = COUNTERS[i] ?? '';
    const begun = once(this.#news, key);
    const follow = async (): Promise<void> => {
      for await (const { changes } of kv.watch({ key }).batches()) {
        this.#news.emit(key);
        for (const change of changes) {
          this.#seen[i] = (this.#seen[i] ?? 0) + 1;
          assert.equal(change.type === 'put' && change.value, String(this.#seen[i]), `the watch of ${key}`);
        }
        this.#news.emit('seen');
      }
    };
    follow().catch(this.#fail);
    await begun;
  }

  /** Over several shards: an audit finds it whole at every moment. */
  async #transfer(kv: Text): Promise<void> {
    await transfer(kv, this.#chance, 'a/transfers');
    this.#transfers++;
  }

  /** One holder at a time, each with a higher token. */
  async #lock(kv: Text): Promise<void> {
    await using held = await kv.lock(LOCK, { ttlMs: 30_000 });
    assert.ok(!this.#isLocked && held.token > this.#token, `token ${held.token} after ${this.#token}`);
    [this.#isLocked, this.#token] = [true, held.token];
    const when = [{ key: LOCK, revision: held.token }];
    assert.ok((await kv.transact([{ increment: 'f/guarded', by: 1 }], { when })).ok, 'the lock was lost');
    this.#isLocked = false;
  }

  /** A key goes, and not before its time. */
  async #expire(kv: Text): Promise<void> {
    const key = `${this.#chance.pick(SHARDS)}/brief/${this.steps}`;
    const begun = performance.now();
    await kv.put(key, 'here', { ttlMs: TTL_MS });
    while (await kv.has(key)) await delay(PAUSE_MS);
    assert.ok(performance.now() - begun >= TTL_MS, `${key} has expired early`);
  }

  /** Fills logs and tables. */
  async #bulk(kv: Text): Promise<void> {
    const writes = Array.from({ length: BULK_AT_ONCE }, () => {
      const n = this.#chance.below(BULK_KEYS);
      return kv.put(`${SHARDS[n % SHARDS.length]}/bulk/${n}`, seededBytes(1_024, n).toString('hex'));
    });
    await Promise.all(writes);
  }
}
