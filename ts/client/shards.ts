// The client's cache of the shard map: which Raft group serves which keys.
//
// The client starts with a single shard, and fetches the map when a group rejects a request because of a stale route.
// Shards only split and never merge, so maps from different nodes can be combined, and a known boundary never has to be
// discarded.
import { type Bytes, equalBytes } from '../base/bytes.js';
import type { EraftError } from '../base/errors.js';
import { DEFAULT_GROUP, FRAME } from '../proto/frame.js';
import {
  decodeShardMap,
  encodeShardsRequest,
  FIRST_MAP,
  joinMaps,
  placeOf,
  type ShardMap,
} from '../proto/shard-map.js';
import { Backoff } from './backoff.js';
import { aborted, Call } from './call.js';
import type { Awaiting, ChannelUser } from './channel.js';
import type { PipelineParts } from './pipeline-parts.js';
import { EMPTY_RANGE, type Range } from './range.js';
import { readExpired } from './reads/call.js';

/** A shard descriptor: a key range and the Raft group that serves it. */
export interface Shard extends Range {
  readonly group: number;
  /**
   * The group of the next shard in key order, or this shard's own group if it is the last. A split changes it, so
   * requests carry it to let nodes detect a stale route.
   */
  readonly neighbour: number;
}

const OPEN = new Uint8Array(0);

export class Shards implements ChannelUser, Awaiting {
  readonly answerKind = FRAME.shardMap;
  readonly #parts: PipelineParts;
  readonly #backoff: Backoff;
  readonly #listeners: (() => void)[] = [];
  #map = FIRST_MAP;
  #only: Shard | undefined = shardAt(FIRST_MAP, 0);
  /** Shards whose group has rejected a key in their range, which proves that a newer map exists. */
  #doubted: Shard[] = [];
  readonly #searches = new Set<Search>();
  #asking = false;
  #lastRefusal: EraftError | undefined;

  constructor(parts: PipelineParts) {
    this.#parts = parts;
    // Retry quickly: writes are blocked in the meantime, and a node has the new map a turn or two after it rejects a
    // stale route.
    this.#backoff = new Backoff(parts.clock, parts.random, { firstMs: 2, mostMs: 500 });
  }

  /** The only shard, or undefined if the map has several. */
  get only(): Shard | undefined {
    return this.#only;
  }

  of(key: Bytes): Shard {
    if (this.#only !== undefined) return this.#only;
    const bytes = typeof key === 'string' ? Buffer.from(key) : key;
    return shardAt(this.#map, placeOf(this.#map, bytes));
  }

  /** Returns the shard in which a scan of the range starts: its lowest shard, or its highest if `reverse` is set. */
  edgeOf(range: Range, reverse: boolean): Shard {
    if (!reverse || range === EMPTY_RANGE) return this.of(range.first);
    const { shards } = this.#map;
    if (range.end.length === 0) return shardAt(this.#map, shards.length - 1);
    const last = placeOf(this.#map, range.end);
    // The end is exclusive, so that shard is outside the range.
    const isBehind = equalBytes(shards[last]?.start ?? OPEN, range.end);
    return shardAt(this.#map, isBehind ? last - 1 : last);
  }

  /** Returns true if the map still has this shard with the same group and range. */
  isCurrent(shard: Shard): boolean {
    const now = this.of(shard.first);
    return now.group === shard.group && equalBytes(now.end, shard.end);
  }

  /** Returns true if the shard's group has rejected a key that this map assigns to it. */
  isDoubted(shard: Shard): boolean {
    return this.#doubted.some(({ group }) => group === shard.group);
  }

  /**
   * Records that the shard's group has rejected a key in its range, and fetches a newer map unless one has already
   * arrived.
   */
  doubt(shard: Shard): void {
    if (this.isCurrent(shard) && !this.isDoubted(shard)) this.#doubted.push(shard);
    this.ask();
  }

  /** Registers a listener that is called whenever the map changes. */
  listen(onMap: () => void): void {
    this.#listeners.push(onMap);
  }

  /** Marks a shard as stale, and resolves once a newer map has replaced it. Rejects with the same errors as a read. */
  renewal(shard: Shard, what: string, deadline: number, signal: AbortSignal | undefined): Promise<void> {
    return new Promise((resolve, reject) => {
      if (signal?.aborted) throw aborted(signal, undefined);
      this.doubt(shard);
      if (!this.isDoubted(shard)) {
        resolve();
        return;
      }
      const expired = (): EraftError => readExpired(what, this.#lastReason);
      const search = new Search(deadline, reject, {
        shard,
        resolve,
        expired,
        leave: () => this.#searches.delete(search),
      });
      this.#searches.add(search);
      this.#parts.pending.add(search, signal);
      this.ask(); // An in-process transport may have responded synchronously, before the waiter was registered.
    });
  }

  get #lastReason(): EraftError | undefined {
    return this.#parts.channel.isUp ? this.#lastRefusal : this.#parts.channel.lastReason;
  }

  /** Fetches the map if a shard is stale. The fetch is repeated while a shard is stale and calls are pending. */
  ask(): void {
    if (this.#doubted.length > 0) this.askOnce();
  }

  /** Fetches the map once, even if no shard is known to be stale. */
  askOnce(): void {
    const { channel, timeoutMs } = this.#parts;
    if (this.#asking || this.#backoff.waiting || !channel.isUp) return;
    this.#asking = true;
    channel.send(encodeShardsRequest(0, 0), FRAME.shards, DEFAULT_GROUP, timeoutMs, this);
  }

  onAnswer(body: Uint8Array): void {
    const map = joinMaps(this.#map, decodeShardMap(body));
    this.#lastRefusal = undefined;
    if (map !== this.#map) this.#take(map);
    this.#askLater();
  }

  onRefused(error: EraftError): void {
    this.#lastRefusal = error;
    this.#askLater();
  }

  onLost(): void {
    this.#asking = false;
  }

  #take(map: ShardMap): void {
    this.#map = map;
    this.#only = map.shards.length === 1 ? shardAt(map, 0) : undefined;
    this.#doubted = this.#doubted.filter((shard) => this.isCurrent(shard));
    this.#backoff.reset();
    for (const onMap of this.#listeners) onMap();
    for (const search of this.#searches) {
      if (this.isDoubted(search.parts.shard)) continue;
      this.#searches.delete(search);
      if (this.#parts.pending.settle(search)) search.parts.resolve();
    }
  }

  /** Schedules another fetch if a shard is still stale. The responding node may not have learned of the split yet. */
  #askLater(): void {
    this.#asking = false;
    if (this.#doubted.length > 0 && this.#parts.pending.count > 0) this.#backoff.wait(() => this.ask());
    else this.#backoff.reset();
  }

  onUp(): void {
    this.#backoff.reset();
    if (this.#parts.pending.count > 0) this.ask();
  }

  onEnded(): void {
    this.#backoff.cancel();
  }
}

interface SearchParts {
  readonly shard: Shard;
  resolve(): void;
  expired(): EraftError;
  leave(): void;
}

/** A scan that hit a stale route and waits for a newer shard map. */
class Search extends Call {
  readonly parts: SearchParts;

  constructor(deadline: number, reject: (error: unknown) => void, parts: SearchParts) {
    super(deadline, reject);
    this.parts = parts;
  }

  withdraw(): undefined {
    this.parts.leave();
  }

  expired(): EraftError {
    return this.parts.expired();
  }
}

function shardAt({ shards }: ShardMap, index: number): Shard {
  const { start, group } = shards[index] ?? { start: OPEN, group: DEFAULT_GROUP };
  const next = shards[index + 1];
  return { group, first: start, end: next?.start ?? OPEN, neighbour: next?.group ?? group };
}
