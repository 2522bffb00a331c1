// The workloads of the endurance test that use `Client`. Each runs continuously, checks its results and tolerates no
// error.
import assert from 'node:assert/strict';
import { setTimeout as delay } from 'node:timers/promises';
import type { Client } from '../../ts/client.js';
import type { Prng } from '../../ts/simulation/prng.js';
import { ACCOUNT_PREFIXES, sumByGetEntries, type TextKeyValue, transfer } from '../support/bank.js';
import { seededBytes } from '../support/seeds.js';
import type { Loops } from './loops.js';
import type { WriteCounts } from './write-counts.js';

/** The first key of each shard. */
export const SHARD_PREFIXES = ACCOUNT_PREFIXES.slice(0, 8);
/** The keys of the counters, one per shard. */
export const COUNTER_KEYS = SHARD_PREFIXES.map((prefix) => `${prefix}/counter`);
export const TRANSFERS_KEY = 'a/transfers';

const POLL_MS = 40;
const TTL_MS = 1_000;
const BULK_KEY_COUNT = 20_000;
// Most of the disk space holds the bulk writes that the change logs retain. Their rate is fixed, so that the space does
// not follow the machine's speed: 4 loops that each write 16 keys per 500 ms make 128 puts per second.
const BULK_LOOP_COUNT = 4;
const BULK_CONCURRENCY = 16;
const BULK_INTERVAL_MS = 500;
const LOCK_KEY = 'c/lock';

export class Workloads {
  readonly #loops: Loops;
  readonly #counts: WriteCounts;
  readonly #prng: Prng;
  /** The last value that each counter's watcher has received. A watch that has failed has no entry. */
  readonly #watchedValues = new Map<string, number>();
  #expiringKeyCount = 0;
  #lastFencingToken = 0;
  #isLocked = false;

  constructor(loops: Loops, counts: WriteCounts, prng: Prng) {
    this.#loops = loops;
    this.#counts = counts;
    this.#prng = prng;
  }

  async start(clients: readonly Client[]): Promise<void> {
    const handles = clients.map((client) => client.as('utf8', 'utf8'));
    const startOnAnyClient = (name: string, step: (kv: TextKeyValue) => Promise<void>): void => {
      const kv = this.#prng.pick(handles);
      this.#loops.start(name, () => step(kv));
    };
    for (const key of COUNTER_KEYS) {
      const kv = this.#prng.pick(handles);
      await new Promise<void>((onStarted) => this.#loops.observe('watch', this.#watch(kv, key, onStarted)));
      startOnAnyClient('count', (kv) => this.#incrementCounter(kv, key));
    }
    for (const kv of handles) {
      this.#loops.start('transfer', () => this.#transfer(kv));
      this.#loops.start('audit', async () => assert.equal(await sumByGetEntries(kv), 0, 'the balances must sum to 0'));
      this.#loops.start('lock', () => this.#checkLock(kv));
    }
    startOnAnyClient('expire', (kv) => this.#checkExpiry(kv));
    for (let n = 0; n < BULK_LOOP_COUNT; n++) {
      const kv = this.#prng.pick(handles);
      this.#loops.startAtFixedRate('bulk', () => this.#writeBulk(kv), BULK_INTERVAL_MS);
    }
  }

  /** Resolves when each counter has advanced and its watcher has received the change. */
  async waitForProgress(): Promise<void> {
    // Wait for two increments, because the first may have been applied before this call.
    await this.waitForWatchers(/* furtherIncrements */ 2);
  }

  /** Resolves when the watchers have received all acknowledged increments, and some further ones. */
  async waitForWatchers(furtherIncrements = 0): Promise<void> {
    const targets = COUNTER_KEYS.map((key) => ({ key, value: this.#counts.of(key).acknowledged + furtherIncrements }));
    for (const { key, value } of targets) while ((this.#watchedValues.get(key) ?? value) < value) await delay(POLL_MS);
  }

  /** Checks that an increment is applied exactly once, and that the next read sees it. */
  async #incrementCounter(kv: TextKeyValue, key: string): Promise<void> {
    const count = this.#counts.of(key);
    // These differ only after an increment has failed with an unknown outcome.
    const [min, max] = [count.acknowledged + 1, ++count.started];
    const { value } = await kv.increment(key, 1);
    Object.assign(count, { acknowledged: value, started: value });
    assert.ok(min <= value && value <= max, `${key} was incremented to ${value}, expected ${min} to ${max}`);
    assert.deepEqual({ [key]: await kv.get(key) }, { [key]: String(value) });
  }

  /** Checks that a watch delivers each change once and in order. The watch ends when its client closes. */
  async #watch(kv: TextKeyValue, key: string, onStarted: () => void): Promise<void> {
    let value = 0;
    try {
      for await (const { changes } of kv.watch({ key }).batches()) {
        for (const change of changes)
          assert.deepEqual({ [key]: change.type === 'put' && change.value }, { [key]: String(++value) });
        this.#watchedValues.set(key, value);
        onStarted();
      }
      assert.fail(`the watch of ${key} has ended`);
    } finally {
      this.#watchedValues.delete(key);
    }
  }

  /**
   * Moves money between two random accounts in one cross-shard transaction, which also increments `TRANSFERS_KEY`. The
   * audit workload checks that transfers are atomic.
   */
  async #transfer(kv: TextKeyValue): Promise<void> {
    const count = this.#counts.of(TRANSFERS_KEY);
    count.started++;
    await transfer(kv, this.#prng, TRANSFERS_KEY);
    count.acknowledged++;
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
    try {
      assert.ok((await kv.transact([{ increment: 'f/guarded', by: 1 }], { when })).ok, 'the lock was lost');
    } finally {
      this.#isLocked = false;
    }
  }

  /** Checks that a key expires, and not before its TTL has passed. */
  async #checkExpiry(kv: TextKeyValue): Promise<void> {
    const key = `${this.#prng.pick(SHARD_PREFIXES)}/brief/${this.#expiringKeyCount++}`;
    const startedAt = performance.now();
    await kv.put(key, 'here', { ttlMs: TTL_MS });
    while (await kv.has(key)) await delay(POLL_MS);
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
