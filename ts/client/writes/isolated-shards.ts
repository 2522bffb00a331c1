// If the coordinator of a cross-shard write cannot lock the keys of another shard, that shard is *isolated* for a time:
// the client makes it the coordinator of all cross-shard writes that involve it. If the shard is slow or unavailable,
// those writes then delay only each other, and not the other writes of a healthy coordinator.
import type { Shard } from '../shard-map.js';

const ISOLATION_MS = 10_000;

export class IsolatedShards {
  /** For each isolated group, the time at which its isolation ends. */
  readonly #isolatedUntil = new Map<number, number>();

  isolate(group: number, now: number): void {
    this.#isolatedUntil.set(group, now + ISOLATION_MS);
  }

  findIsolated(shards: readonly Shard[], now: number): Shard | undefined {
    return shards.find(({ group }) => now < (this.#isolatedUntil.get(group) ?? now));
  }
}
