// The workload of the multi-shard scenarios. Each key has one writer, so its expected value is always known.
import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';
import type { Store } from '../../../simulation/workload.js';
import { DIGIT_KEYS, LONG_TIMEOUT_MS, type ShardedHarness } from '../../simulated/sharded-harness.js';

const OPTIONS = { timeoutMs: LONG_TIMEOUT_MS };
/** The upper bound of a background writer's random pause between appends. */
const PAUSE_MS_MAX = 100;

/** Appends to a set of keys, and checks that each key contains every append exactly once and in order. */
export class AppendChecker {
  readonly #harness: ShardedHarness;
  readonly #client: Store;
  readonly #expected: Map<string, string>;
  #appendCount = 0;
  #writersDone: Promise<void> | null = null;
  #isStopped = false;

  /**
   * @param keys - Default: '0' to '9', which cover all shards.
   * @param client - The client that sends the reads and appends.
   */
  constructor(harness: ShardedHarness, keys = DIGIT_KEYS, client = harness.textKv) {
    this.#harness = harness;
    this.#client = client;
    this.#expected = new Map(keys.map((key) => [key, '']));
  }

  get appends(): number {
    return this.#appendCount;
  }

  /** Appends once to each key. Each value has `paddingBytes` of pseudo-random padding. */
  async append(paddingBytes = 20): Promise<void> {
    await this.#harness.runUntilDone(
      Promise.all([...this.#expected.keys()].map((key) => this.#append(key, paddingBytes))),
    );
  }

  /** Asserts that each key has its expected value. */
  async check(keys: readonly string[] = [...this.#expected.keys()]): Promise<void> {
    await this.#harness.runUntilDone(Promise.all(keys.map((key) => this.#check(key))));
  }

  async checkAndAppend(): Promise<void> {
    await this.check();
    await this.append();
  }

  /** Starts one background writer per key, which appends sequentially and occasionally checks the value. */
  start(): void {
    this.#isStopped = false;
    this.#writersDone = Promise.all([...this.#expected.keys()].map((key) => this.#writeLoop(key))).then(
      () => undefined,
    );
  }

  /** Stops the background writers and checks every key. */
  async stop(): Promise<void> {
    this.#isStopped = true;
    await this.#harness.runUntilDone(this.#writersDone ?? Promise.resolve(), 'responses to all appends');
    await this.check();
  }

  async #writeLoop(key: string): Promise<void> {
    while (!this.#isStopped) {
      await this.#append(key, 10);
      if (this.#harness.randomInt(4) === 0) await this.#check(key);
      await this.#harness.sleep(this.#harness.randomInt(PAUSE_MS_MAX));
    }
  }

  async #append(key: string, paddingBytes: number): Promise<void> {
    // `x` and `y` mark the start and end of each appended value, and the counter makes it unique.
    const prefix = `x ${key} ${this.#appendCount++} `;
    const padding = createHash('shake256', { outputLength: paddingBytes })
      .update(prefix)
      .digest('base64')
      .slice(0, paddingBytes);
    const value = `${prefix}${padding} y`;
    await this.#client.append(key, value, OPTIONS);
    this.#expected.set(key, this.#expected.get(key) + value);
  }

  async #check(key: string): Promise<void> {
    assert.equal((await this.#client.get(key, OPTIONS)) ?? '', this.#expected.get(key), `key ${key}`);
  }
}
