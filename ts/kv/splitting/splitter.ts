// Automatic shard splitting. A shard's leader measures it, chooses a split key, and requests the split from the
// placement controller, which may reject it (ts/cluster/split-rules.ts).
//
// - growth.ts: monitors one shard.
// - by-size.ts and by-load.ts: check whether a shard exceeds a limit.
// - meter.ts: counts and samples operations.
// - middle.ts: chooses the split key.
import type { BlockedSplit } from '../../proto/splitting.js';
import type { KvContext } from '../context.js';
import type { Shard } from '../shard.js';
import { Growth } from './growth.js';

/** How many times each shard is checked within `splitAfterMs`. */
const LOOKS = 30;
const OF_TICK_MAX = 16;
const UNSPLIT_MAX = 32;

/** Checks the shards that this node leads, round-robin. */
export class Splitter {
  readonly #context: KvContext;
  readonly #shards: ReadonlyMap<number, Shard>;
  readonly #growths = new WeakMap<Shard, Growth>();
  /**
   * The shards that need a size scan. Evenly filled shards become due together, so they are scanned one at a time. The
   * first one is being scanned.
   */
  readonly #toWeigh = new Set<Growth>();
  #round: Shard[] = [];
  #roundAt: number;

  constructor(context: KvContext, shards: ReadonlyMap<number, Shard>) {
    this.#context = context;
    this.#shards = shards;
    this.#roundAt = context.clock.now();
  }

  /** The shards that exceed a limit but cannot be split, for the status. The list is truncated. */
  get unsplit(): readonly BlockedSplit[] {
    const growths = [...this.#shards.values()].map((shard) => this.#growths.get(shard));
    return growths.flatMap((growth) => (growth?.holds ? [...growth.unsplit] : [])).slice(0, UNSPLIT_MAX);
  }

  tick(now: number): void {
    if (this.#round.length === 0) {
      if (now - this.#roundAt < this.#context.limits.splitAfterMs / LOOKS) return;
      this.#roundAt = now;
      this.#round = [...this.#shards.values()].filter(({ group }) => group.isEstablishedLeader);
    }
    for (const shard of this.#round.splice(-OF_TICK_MAX)) this.#look(shard, now);
  }

  #look(shard: Shard, now: number): void {
    const place = this.#context.machine.keyRange(shard.group.id);
    if (place === null || place.system) return;
    const known = this.#growths.get(shard);
    const growth = known?.holds ? known : new Growth(this.#context, shard, place);
    this.#growths.set(shard, growth);
    if (!growth.holds) return;
    void this.#attend(growth, growth.lookAtLoad(now));
    if (!growth.lookAtSize(now, place.bytes) || this.#toWeigh.has(growth)) return;
    if (this.#toWeigh.add(growth).size === 1) void this.#weighAll();
  }

  async #weighAll(): Promise<void> {
    for (const growth of this.#toWeigh) {
      await this.#attend(growth, growth.weigh());
      this.#toWeigh.delete(growth);
    }
  }

  #attend(growth: Growth, work: Promise<void>): Promise<void> {
    return work.catch((error: unknown) => {
      if (growth.holds) this.#context.logger.warn('cannot measure a shard for automatic splitting', { error });
    });
  }
}
