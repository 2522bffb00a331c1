// A closed-loop load: each caller awaits one operation and then starts the next.

import { createHistogram } from 'node:perf_hooks';
import { seededRandom } from '../../ts/base/random.js';
import { keyAt, keyIndexGenerator } from '../../ts/cli/bench/keys.js';
import { toSample } from '../../ts/cli/bench/recorder.js';
import type { MeasuredStore } from './store.js';

export const KEY_BYTES = 16;
const FILL_CONCURRENCY = 1_000;
const SEED = 1;

export const WORKLOADS = ['put', 'get', 'hot-get'] as const;
export type Workload = (typeof WORKLOADS)[number];

export class EmbeddedLoad {
  readonly latencies = createHistogram();
  readonly #store: MeasuredStore;
  readonly #workload: Workload;
  readonly #keys: readonly string[];
  readonly #value: Uint8Array;
  readonly #nextIndex: () => number;

  /** @param keys - The number of keys. The `hot-get` workload reads only the first one. */
  constructor(store: MeasuredStore, workload: Workload, keys: number, valueBytes: number) {
    const random = seededRandom(SEED);
    this.#store = store;
    this.#workload = workload;
    // Generate the keys and the value in advance, so that their cost is not measured.
    this.#keys = Array.from({ length: keys }, (_, i) => keyAt(i, KEY_BYTES));
    this.#value = Uint8Array.from({ length: valueBytes }, () => Math.floor(random() * 256));
    this.#nextIndex = workload === 'hot-get' ? () => 0 : keyIndexGenerator('uniform', keys, random);
  }

  /** Writes every key once. */
  async fill(): Promise<void> {
    let next = 0;
    const filler = async (): Promise<void> => {
      for (let key = this.#keys[next++]; key !== undefined; key = this.#keys[next++]) {
        await this.#store.put(key, this.#value);
      }
    };
    await Promise.all(Array.from({ length: FILL_CONCURRENCY }, filler));
  }

  /**
   * @param callers - The number of operations in flight. Each caller completes at least one operation.
   * @throws Error if a get returns no value, or a value of the wrong length.
   */
  async run(callers: number, seconds: number): Promise<void> {
    this.latencies.reset();
    const end = performance.now() + seconds * 1_000;
    const caller = this.#workload === 'put' ? () => this.#putUntil(end) : () => this.#getUntil(end);
    await Promise.all(Array.from({ length: callers }, caller));
  }

  async #putUntil(end: number): Promise<void> {
    const store = this.#store;
    let startedAt = performance.now();
    do {
      await store.put(this.#nextKey(), this.#value);
      const now = performance.now();
      this.latencies.record(toSample((now - startedAt) * 1e6));
      startedAt = now;
    } while (startedAt < end);
  }

  async #getUntil(end: number): Promise<void> {
    const store = this.#store;
    const { byteLength } = this.#value;
    let startedAt = performance.now();
    do {
      const value = await store.get(this.#nextKey());
      const now = performance.now();
      if (value?.byteLength !== byteLength)
        throw new Error(`get returned ${value?.byteLength} bytes, expected ${byteLength}`);
      this.latencies.record(toSample((now - startedAt) * 1e6));
      startedAt = now;
    } while (startedAt < end);
  }

  #nextKey(): string {
    return this.#keys[this.#nextIndex()] ?? '';
  }
}
