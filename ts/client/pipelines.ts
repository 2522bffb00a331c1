// Keeps one pipeline for each Raft group that the client uses, and flushes them fairly.
import type { Shard } from './shards.js';

/** The number of idle pipelines to keep. Each costs about 1 KB, and keeping its session saves a round trip. */
const QUIET_MAX = 1_024;

interface Pipeline {
  readonly group: number;
  /** True if the pipeline has nothing queued and nothing in flight. */
  readonly isQuiet: boolean;
  /** Sends as much queued work as the limits allow. */
  flush(): void;
}

export class Pipelines<P extends Pipeline> {
  readonly #open: (shard: Shard) => P;
  readonly #all = new Map<number, P>();
  /** The pipelines with work. The first one has waited longest for a flush. */
  readonly #busy = new Set<P>();
  /** The idle pipelines, least recently used first. */
  readonly #quiet = new Set<P>();
  /** Caches the result of the last `getOrCreate` until the next flush. */
  #latest: P | undefined;

  constructor(open: (shard: Shard) => P) {
    this.#open = open;
  }

  /** Returns the shard's pipeline and marks it as active. */
  of(shard: Shard): P {
    if (this.#latest?.group === shard.group) return this.#latest;
    let pipeline = this.#all.get(shard.group);
    if (pipeline === undefined) {
      pipeline = this.#open(shard);
      this.#all.set(shard.group, pipeline);
    }
    if (!this.#busy.has(pipeline)) {
      this.#busy.add(pipeline);
      this.#quiet.delete(pipeline);
    }
    this.#latest = pipeline;
    return pipeline;
  }

  /**
   * Creates an additional pipeline for the shard. It is flushed like the others, but `getOrCreate` never returns it.
   */
  besides(shard: Shard): P {
    const pipeline = this.#open(shard);
    this.#busy.add(pipeline);
    return pipeline;
  }

  find(group: number): P | undefined {
    return this.#all.get(group);
  }

  /** Returns the current pipeline of each group. */
  inUse(): Iterable<P> {
    return this.#all.values();
  }

  /** Returns all pipelines, including extra and removed ones that still have requests in flight. */
  all(): Iterable<P> {
    return new Set([...this.#all.values(), ...this.#busy]);
  }

  /** Stops routing new work to the pipeline. Its outstanding requests still complete. */
  end(pipeline: P): void {
    if (this.#all.get(pipeline.group) === pipeline) this.#all.delete(pipeline.group);
    this.#quiet.delete(pipeline);
    this.#latest = undefined;
  }

  /** Flushes the active pipelines until `canSend` returns false. Those that were skipped go first next time. */
  flush(mayGoOn: () => boolean): void {
    this.#latest = undefined;
    let served = 0;
    for (const pipeline of this.#busy) {
      if (!mayGoOn()) {
        this.#putLast(served);
        return;
      }
      pipeline.flush();
      if ((this.#all.size > 1 || this.#all.get(pipeline.group) !== pipeline) && pipeline.isQuiet) this.#rest(pipeline);
      else served++;
    }
  }

  /** Moves the first `count` active pipelines to the end of the order. */
  #putLast(count: number): void {
    let left = count;
    for (const pipeline of this.#busy) {
      if (left-- === 0) return;
      this.#busy.delete(pipeline);
      this.#busy.add(pipeline);
    }
  }

  #rest(pipeline: P): void {
    this.#busy.delete(pipeline);
    if (this.#all.get(pipeline.group) !== pipeline) return; // It has been removed.
    this.#quiet.add(pipeline);
    if (this.#quiet.size <= QUIET_MAX) return;
    const [oldest] = this.#quiet;
    if (oldest !== undefined) this.end(oldest);
  }
}
