// One pipeline for each group that is used.
import type { Shard } from './shards.js';

/** Pipelines without work that are kept: the session in each is worth a round to the cluster, and costs about a kilobyte here. */
const QUIET_MAX = 1_024;

interface Pipeline {
  readonly group: number;
  /** It has nothing to do and waits for nothing. */
  readonly isQuiet: boolean;
  /** Sends what may be sent. */
  flush(): void;
}

export class Pipelines<P extends Pipeline> {
  readonly #open: (shard: Shard) => P;
  readonly #all = new Map<number, P>();
  /** The one that has waited longest for its turn is the first. */
  readonly #busy = new Set<P>();
  /** The one unused for longest is the first. */
  readonly #quiet = new Set<P>();
  /** The one asked for last, since the last flush. */
  #latest: P | undefined;

  constructor(open: (shard: Shard) => P) {
    this.#open = open;
  }

  /** The pipeline of this group, which is about to get something to do. */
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

  /** One more of this group, which `of` does not give. */
  besides(shard: Shard): P {
    const pipeline = this.#open(shard);
    this.#busy.add(pipeline);
    return pipeline;
  }

  find(group: number): P | undefined {
    return this.#all.get(group);
  }

  /** One for each group that is used. */
  inUse(): Iterable<P> {
    return this.#all.values();
  }

  /** Also those that have ended and still find out what became of something. */
  all(): Iterable<P> {
    return new Set([...this.#all.values(), ...this.#busy]);
  }

  /** Nothing more comes for this one. What it still waits for is answered to it all the same. */
  end(pipeline: P): void {
    if (this.#all.get(pipeline.group) === pipeline) this.#all.delete(pipeline.group);
    this.#quiet.delete(pipeline);
    this.#latest = undefined;
  }

  /** @param mayGoOn - false: nobody can send now. Those that had no turn come first the next time */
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

  /** The first `count` of the busy ones have had their turn. */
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
    if (this.#all.get(pipeline.group) !== pipeline) return; // it has ended
    this.#quiet.add(pipeline);
    if (this.#quiet.size <= QUIET_MAX) return;
    const [oldest] = this.#quiet;
    if (oldest !== undefined) this.end(oldest);
  }
}
