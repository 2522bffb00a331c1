// Keeps one pipeline for each shard that the client uses, and flushes them fairly. A pipeline batches, sends and
// retries the reads or the writes for its shard. Shards are identified by `group`, the id of their Raft group.
import type { Shard } from './shard-map.js';

/**
 * The number of idle pipelines to keep. Each costs about 1 KB. Keeping one saves a round trip, because a new write
 * pipeline must first open a session with its shard, which uses sessions to detect retried writes.
 */
const IDLE_PIPELINES_MAX = 1_024;

interface Pipeline {
  readonly group: number;
  /** True if the pipeline has nothing queued and nothing in flight. */
  readonly isIdle: boolean;
  /** Sends as much queued work as the limits allow. */
  flush(): void;
}

export class PipelinePool<P extends Pipeline> {
  readonly #create: (shard: Shard) => P;
  readonly #byGroup = new Map<number, P>();
  /** The pipelines with work. The first one has waited longest for a flush. */
  readonly #active = new Set<P>();
  /** The idle pipelines, least recently used first. */
  readonly #idle = new Set<P>();
  /** Caches the result of the last `getOrCreate` until the next flush. */
  #lastUsed: P | undefined;

  constructor(create: (shard: Shard) => P) {
    this.#create = create;
  }

  /** Returns the shard's pipeline and marks it as active. */
  getOrCreate(shard: Shard): P {
    if (this.#lastUsed?.group === shard.group) return this.#lastUsed;
    let pipeline = this.#byGroup.get(shard.group);
    if (pipeline === undefined) {
      pipeline = this.#create(shard);
      this.#byGroup.set(shard.group, pipeline);
    }
    if (!this.#active.has(pipeline)) {
      this.#active.add(pipeline);
      this.#idle.delete(pipeline);
    }
    this.#lastUsed = pipeline;
    return pipeline;
  }

  /**
   * Creates an additional pipeline for the shard, for a write that must wait without blocking other writes. It is
   * flushed like the others, but `getOrCreate` never returns it.
   */
  createExtra(shard: Shard): P {
    const pipeline = this.#create(shard);
    this.#active.add(pipeline);
    return pipeline;
  }

  find(group: number): P | undefined {
    return this.#byGroup.get(group);
  }

  /** Returns the pipelines that receive new work: one per group, without extra and removed ones. */
  registered(): Iterable<P> {
    return this.#byGroup.values();
  }

  /** Returns all pipelines, including extra and removed ones that still have requests in flight. */
  all(): Iterable<P> {
    return new Set([...this.#byGroup.values(), ...this.#active]);
  }

  /** Stops routing new work to the pipeline. Its outstanding requests still complete. */
  remove(pipeline: P): void {
    if (this.#byGroup.get(pipeline.group) === pipeline) this.#byGroup.delete(pipeline.group);
    this.#idle.delete(pipeline);
    this.#lastUsed = undefined;
  }

  /** Flushes the active pipelines until `canSend` returns false. Those that were skipped go first next time. */
  flush(canSend: () => boolean): void {
    this.#lastUsed = undefined;
    let flushedStillActiveCount = 0;
    for (const pipeline of this.#active) {
      if (!canSend()) {
        this.#moveToBack(flushedStillActiveCount);
        return;
      }
      pipeline.flush();
      // If the pool has only one pipeline for new work, it stays active even when idle. That saves moving it between
      // `#active` and `#idle` at every flush.
      const isOnlyPipeline = this.#byGroup.size === 1 && this.#byGroup.get(pipeline.group) === pipeline;
      if (!isOnlyPipeline && pipeline.isIdle) this.#markIdle(pipeline);
      else flushedStillActiveCount++;
    }
  }

  /** Moves the first `count` active pipelines to the end of the order. */
  #moveToBack(count: number): void {
    let remaining = count;
    for (const pipeline of this.#active) {
      if (remaining-- === 0) return;
      this.#active.delete(pipeline);
      this.#active.add(pipeline);
    }
  }

  #markIdle(pipeline: P): void {
    this.#active.delete(pipeline);
    if (this.#byGroup.get(pipeline.group) !== pipeline) return; // A removed or extra pipeline is not kept.
    this.#idle.add(pipeline);
    if (this.#idle.size <= IDLE_PIPELINES_MAX) return;
    const [oldest] = this.#idle;
    if (oldest !== undefined) this.remove(oldest);
  }
}
