// Reports the key count, size and load of the shards that this node leads. The store keeps no count per shard, and
// RocksDB's estimates include deleted rows and omit recent ones. The keys are therefore counted in the background, but
// only while reports are being requested. A report never waits for a count.
import { type Clock, sleep } from '../../base/clock.js';
import { MiB } from '../../base/limits.js';
import type { Logger } from '../../base/logger.js';
import type { ClusterView } from '../../multiraft/cluster-view.js';
import type { ShardUsage } from '../../proto/vitals.js';
import { type MeasureSpanDeps, measureSpan } from '../measure-span.js';
import type { LocalShard } from '../shard.js';

/** Counting pauses this long after the last report. */
const IDLE_AFTER_MS = 3_000;
/** After each span of keys, counting sleeps for this multiple of the time that the span took. */
const THROTTLE_FACTOR = 9;
const THROTTLE_MS_MAX = 1_000;
/** A shard that has changed is counted again after this delay, which grows with the cost of counting it. */
const RECOUNT_MS_PER_SPAN = 5_000;
/**
 * A span below both limits is *short*: it has reached the end of the shard, unless most of its rows have expired. The
 * limits are half of those at which the storage engine ends a span (native/core/src/store/shard/live_bytes.rs).
 */
const SHORT_SPAN = { keys: 8_192, bytes: 2 * MiB };
/**
 * A pass ends after this many consecutive short spans. That is enough to get through four million consecutive rows that
 * have mostly expired.
 */
const SHORT_SPANS_MAX = 256;
/** Keeps a node's status well within one message. */
const SHARDS_LISTED_MAX = 4_096;

/** One pass over the keys of a shard. */
interface Pass {
  /** The replica's applied index when the pass began. */
  readonly appliedIndex: number;
  nextKey: string;
  fullSpans: number;
  /** The number of short spans since the last full one. */
  shortSpans: number;
  keys: number;
  bytes: number;
}

/** The count of one key range. A split starts a new one. */
interface KeyCount {
  readonly shard: LocalShard;
  readonly start: string;
  readonly end: string;
  running?: Pass | undefined;
  completed?: Pass;
  recountAt: number;
}

interface ShardUsageDeps extends MeasureSpanDeps {
  readonly shards: ReadonlyMap<number, LocalShard>;
  readonly cluster: ClusterView;
  readonly clock: Clock;
  readonly logger: Logger;
}

export class ShardUsageMonitor {
  readonly #deps: ShardUsageDeps;
  readonly #counts = new WeakMap<LocalShard, KeyCount>();
  /** The counts that are due. They take turns, one span each, so that a large shard does not delay the small ones. */
  readonly #queue = new Set<KeyCount>();
  #isCounting = false;
  #idleAt = 0;

  constructor(deps: ShardUsageDeps) {
    this.#deps = deps;
  }

  /** Returns the latest figures, and starts the counts that are due. */
  report(): ShardUsage[] {
    const now = this.#deps.clock.now();
    const counts = [...this.#deps.shards.values()]
      .flatMap((shard) => this.#ensureCount(shard) ?? [])
      .slice(0, SHARDS_LISTED_MAX);
    for (const count of counts) {
      const hasChanged = count.completed?.appliedIndex !== count.shard.replica.appliedIndex;
      if (hasChanged && now >= count.recountAt) this.#queue.add(count);
    }
    this.#idleAt = now + IDLE_AFTER_MS;
    if (!this.#isCounting) void this.#runQueue();
    return counts.map(({ shard: { replica, meter }, completed, running }) => {
      const { keys = 0, bytes = 0 } = completed ?? running ?? {};
      const operations = meter.operations + meter.txnSteps;
      return { shard: replica.groupId, operations, keys, bytes, isPartial: completed === undefined };
    });
  }

  /**
   * Returns the count of the shard's current range, or undefined unless it holds client keys and this node leads it.
   */
  #ensureCount(shard: LocalShard): KeyCount | undefined {
    const { groupId, isEstablishedLeader, isStopped } = shard.replica;
    const range = this.#deps.cluster.shardMap.find(groupId);
    if (isStopped || !isEstablishedLeader || range === undefined || range.system) return undefined;
    if (this.#counts.get(shard)?.end !== range.end)
      this.#counts.set(shard, { shard, start: range.start, end: range.end, recountAt: 0 });
    return this.#counts.get(shard);
  }

  async #runQueue(): Promise<void> {
    const { clock, logger } = this.#deps;
    this.#isCounting = true;
    for (const count of this.#queue) {
      const startedAt = clock.now();
      if (startedAt >= this.#idleAt) break;
      const hasMore = await this.#countSpan(count).catch((error: unknown) => {
        // The next report queues the count again.
        logger.debug('cannot count the keys of a shard', { error });
        return false;
      });
      this.#queue.delete(count);
      if (hasMore) this.#queue.add(count);
      const pauseMs = Math.min(THROTTLE_FACTOR * (clock.now() - startedAt), THROTTLE_MS_MAX);
      await sleep(clock, pauseMs);
    }
    this.#queue.clear();
    this.#isCounting = false;
  }

  /** Counts the next span of keys, and returns whether the pass continues. */
  async #countSpan(count: KeyCount): Promise<boolean> {
    if (this.#ensureCount(count.shard) !== count) return false;
    const { groupId, appliedIndex } = count.shard.replica;
    count.running ??= { appliedIndex, nextKey: count.start, fullSpans: 0, shortSpans: 0, keys: 0, bytes: 0 };
    const pass = count.running;
    const span = await measureSpan(this.#deps, groupId, pass.nextKey);
    if (span !== undefined) {
      pass.keys += span.keys;
      pass.bytes += span.bytes;
      pass.nextKey = `${span.lastKey}\0`;
      // Keys that are written in ascending order would keep the pass going forever, one short span at a time.
      const isShort = span.keys > 0 && span.keys < SHORT_SPAN.keys && span.bytes < SHORT_SPAN.bytes;
      if (!isShort) pass.fullSpans++;
      pass.shortSpans = isShort ? pass.shortSpans + 1 : 0;
      if (pass.shortSpans < SHORT_SPANS_MAX) return true;
    }
    count.completed = pass;
    count.running = undefined;
    count.recountAt = this.#deps.clock.now() + (pass.fullSpans + 1) * RECOUNT_MS_PER_SPAN;
    return false;
  }
}
