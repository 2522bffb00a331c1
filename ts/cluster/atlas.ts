import { META_GROUP } from '../proto/frame.js';
import type { ShardDescriptor } from '../proto/group-words.js';
import type { ShardMap } from '../proto/shard-map.js';
import { Digest } from './digest.js';
import { joined } from './known-facts.js';

/**
 * The id of the first user shard. It is the only shard that is split off the meta group, and it takes all user keys.
 */
export const FIRST_SHARD = 2;

/**
 * A node's cache of shard descriptors. Descriptor broadcasts update it, and anti-entropy repairs missed updates.
 *
 * Splits only shrink key ranges, so a shard ends where the next one starts, even if its cached end is stale. Each split
 * adds a group, so the number of known groups serves as the version of the `ShardMap` that clients receive.
 */
export class Atlas {
  readonly digest = new Digest();
  /** The descriptors by group, in the form to which all nodes converge. */
  readonly #known = new Map<number, ShardDescriptor>();
  /** The same descriptors, with `leader` set to zero if that node is unreachable or has stepped down. */
  readonly #facts = new Map<number, ShardDescriptor>();
  readonly #reachable: Set<number>;
  /** The cached result of `shards`. Null if it must be recomputed, as for the next two fields. */
  #shards: readonly ShardDescriptor[] | null = null;
  #isWhole: boolean | null = null;
  #map: ShardMap | null = null;
  /** Increases whenever the local view changes. */
  version = 0;

  constructor(node: number) {
    this.#reachable = new Set([node]);
  }

  /**
   * Returns the descriptor to send to other nodes. Unlike `find`, it names the last leader even if that is unreachable.
   */
  knownOf(group: number): ShardDescriptor | undefined {
    return this.#known.get(group);
  }

  /** Yields the descriptors in every digest bucket whose sum differs from a peer's. */
  *differing(parts: readonly number[]): Iterable<ShardDescriptor> {
    const isOther = this.digest.parts.map((sum, i) => sum !== parts[i]);
    for (const facts of this.#known.values()) if (isOther[Digest.partOf(facts.group)]) yield facts;
  }

  get groups(): number {
    return this.#facts.size;
  }

  /** Returns a group's descriptor. Its `leader` is zero unless a reachable leader is known. */
  find(group: number): ShardDescriptor | undefined {
    return this.#facts.get(group);
  }

  /** Returns the nodes that have a voter or a learner of the group. */
  holdersOf(group: number): readonly number[] {
    const { nodes = [], learners = [] } = this.#facts.get(group) ?? {};
    return [...nodes, ...learners];
  }

  /** Merges a received descriptor into the cache. Returns whether anything changed. */
  learn(told: ShardDescriptor): boolean {
    const before = this.#known.get(told.group);
    const facts = before === undefined ? told : joined(before, told);
    this.#known.set(told.group, facts);
    const isNews = this.digest.note(facts) || before?.bytes !== facts.bytes;
    if (isNews) this.#show(facts);
    return isNews;
  }

  #show(facts: ShardDescriptor): void {
    const isLed = !facts.hasSteppedDown && this.#reachable.has(facts.leader);
    this.#facts.set(facts.group, isLed ? facts : { ...facts, leader: 0 });
    this.#shards = null;
    this.#isWhole = null;
    this.#map = null;
    this.version += 1;
  }

  /** Marks a node as unreachable. The shards that it leads appear leaderless on this node. */
  onLost(node: number): void {
    this.#reachable.delete(node);
    this.#showThoseOf(node);
  }

  /** Marks a node as reachable, and restores it as the leader of its shards. It broadcasts any changes itself. */
  onFound(node: number): void {
    this.#reachable.add(node);
    this.#showThoseOf(node);
  }

  #showThoseOf(leader: number): void {
    for (const facts of this.#known.values()) if (facts.leader === leader && !facts.hasSteppedDown) this.#show(facts);
  }

  get map(): ShardMap {
    this.#map ??= this.#draw();
    return this.#map;
  }

  /** Returns the shard that contains `key`, which is a latin1 string with one code unit per byte. */
  shardOf(key: string): ShardDescriptor | undefined {
    const { shards } = this;
    let from = 0;
    let to = shards.length;
    while (from < to) {
      const middle = (from + to) >>> 1;
      if ((shards[middle]?.start ?? '') <= key) from = middle + 1;
      else to = middle;
    }
    return shards[from - 1];
  }

  /**
   * Returns whether `group` has a smaller range in this cache than in the map of a sender that lists `neighbor` as the
   * next shard. See `neighbourOf`.
   */
  hasSplit(group: number, neighbour: number): boolean {
    const facts = this.#facts.get(group);
    if (facts === undefined || neighbour === 0) return false;
    if (facts.system) return true;
    if (facts.end === '') return false;
    const isShorter = neighbour === group || facts.end < (this.#facts.get(neighbour)?.start ?? '');
    return isShorter && this.shardOf(facts.end)?.group !== group;
  }

  #draw(): ShardMap {
    const shards = this.shards.map(({ start, group }) => ({ start: Buffer.from(start, 'latin1'), group }));
    if (shards[0]?.start.length !== 0) {
      // The first shard may be unknown because its nodes have been unreachable since this node started. Insert a
      // default for it, so that the other shards remain routable.
      const group = this.#facts.size === 0 ? META_GROUP : FIRST_SHARD;
      shards.unshift({ start: Buffer.alloc(0), group });
    }
    return { version: Math.max(1, this.#facts.size), shards };
  }

  /** The shards that hold user keys, in key order. */
  get shards(): readonly ShardDescriptor[] {
    this.#shards ??= this.#sorted();
    return this.#shards;
  }

  /** Whether the known shards cover the whole key space. Some may still be unknown just after startup. */
  get isWhole(): boolean {
    this.#isWhole ??= this.shards[0]?.start === '' && this.shards.every((facts, i) => this.#isFollowed(facts, i));
    return this.#isWhole;
  }

  #isFollowed({ end }: ShardDescriptor, i: number): boolean {
    const next = this.shards[i + 1];
    return next === undefined ? end === '' : end === '' || end >= next.start;
  }

  /**
   * If two descriptors have the same start key, the newer group wins: it took over all keys of the older one, whose
   * descriptor is stale.
   */
  #sorted(): readonly ShardDescriptor[] {
    const byStart = new Map<string, ShardDescriptor>();
    for (const facts of this.#facts.values()) {
      const other = byStart.get(facts.start);
      if (!facts.system && (other === undefined || other.group < facts.group)) byStart.set(facts.start, facts);
    }
    return [...byStart.values()].sort((a, b) => (a.start < b.start ? -1 : 1));
  }
}
