import { DEFAULT_GROUP } from '../proto/frame.js';
import type { ShardFacts } from '../proto/group-words.js';
import type { ShardMap } from '../proto/shard-map.js';
import { Digest } from './digest.js';
import { joined } from './known-facts.js';

/** The group of the first shard, once the first group has no keys of users any more: the only one that is ever split off that. */
export const FIRST_SHARD = 2;

/**
 * Which shards there are, and where they live, as far as one node has heard. Nodes tell each other, and compare what they know.
 *
 * Ranges only ever shrink, by splits. So a shard ends where the next one begins, whatever is still believed of its end; and who knows
 * more groups knows more splits: their number is that of the map.
 */
export class Atlas {
  readonly digest = new Digest();
  /** As all nodes will know it. */
  readonly #known = new Map<number, ShardFacts>();
  /** The same, but that nobody leads who cannot be reached from here. */
  readonly #facts = new Map<number, ShardFacts>();
  readonly #reachable: Set<number>;
  /** Of clients' keys, ascending; null: to be found anew. */
  #shards: readonly ShardFacts[] | null = null;
  #isWhole: boolean | null = null;
  #map: ShardMap | null = null;
  /** Counts what was news. */
  version = 0;

  /** @param node - this one */
  constructor(node: number) {
    this.#reachable = new Set([node]);
  }

  /** What other nodes are told of the group: its last leader is named as long as it has not said that it leads no more. */
  knownOf(group: number): ShardFacts | undefined {
    return this.#known.get(group);
  }

  /** All that this node knows of those parts that a node with these sums knows otherwise. */
  *differing(parts: readonly number[]): Iterable<ShardFacts> {
    const isOther = this.digest.parts.map((sum, i) => sum !== parts[i]);
    for (const facts of this.#known.values()) if (isOther[Digest.partOf(facts.group)]) yield facts;
  }

  /** How many are known. */
  get groups(): number {
    return this.#facts.size;
  }

  /** `leader`: 0 as long as nobody is known who leads it and can be reached. */
  find(group: number): ShardFacts | undefined {
    return this.#facts.get(group);
  }

  /** Nodes that have a replica of the group, or are to get one. */
  holdersOf(group: number): readonly number[] {
    const { nodes = [], learners = [] } = this.#facts.get(group) ?? {};
    return [...nodes, ...learners];
  }

  /** Returns whether it is news. */
  learn(told: ShardFacts): boolean {
    const before = this.#known.get(told.group);
    const facts = before === undefined ? told : joined(before, told);
    this.#known.set(told.group, facts);
    const isNews = this.digest.note(facts) || before?.bytes !== facts.bytes;
    if (isNews) this.#show(facts);
    return isNews;
  }

  #show(facts: ShardFacts): void {
    const isLed = !facts.over && this.#reachable.has(facts.leader);
    this.#facts.set(facts.group, isLed ? facts : { ...facts, leader: 0 });
    this.#shards = null;
    this.#isWhole = null;
    this.#map = null;
    this.version += 1;
  }

  /** That node cannot be reached: it leads nothing, as far as is known here. */
  onLost(node: number): void {
    this.#reachable.delete(node);
    this.#showThoseOf(node);
  }

  /** It can be reached, and leads what it has led; if that has changed, it says so. */
  onFound(node: number): void {
    this.#reachable.add(node);
    this.#showThoseOf(node);
  }

  #showThoseOf(leader: number): void {
    for (const facts of this.#known.values()) if (facts.leader === leader && !facts.over) this.#show(facts);
  }

  get map(): ShardMap {
    this.#map ??= this.#draw();
    return this.#map;
  }

  /** The shard that has this key, whose bytes are the code units of `key`. */
  shardOf(key: string): ShardFacts | undefined {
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

  /** Does the map give this group less than somebody believes who takes `neighbour` for the next one? See `neighbourOf`. */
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
      // Nobody may have told of it since the start, as its nodes are away. The others must be found all the same.
      const group = this.#facts.size === 0 ? DEFAULT_GROUP : FIRST_SHARD;
      shards.unshift({ start: Buffer.alloc(0), group });
    }
    return { number: Math.max(1, this.#facts.size), shards };
  }

  /** Those that have clients' keys, ascending. */
  get shards(): readonly ShardFacts[] {
    this.#shards ??= this.#sorted();
    return this.#shards;
  }

  /** Is every key in a shard that is known? Just after a start, some may not have been heard of. */
  get isWhole(): boolean {
    this.#isWhole ??= this.shards[0]?.start === '' && this.shards.every((facts, i) => this.#isFollowed(facts, i));
    return this.#isWhole;
  }

  #isFollowed({ end }: ShardFacts, i: number): boolean {
    const next = this.shards[i + 1];
    return next === undefined ? end === '' : end === '' || end >= next.start;
  }

  /** Of two that begin at the same key, one has not heard yet that the other took all: the newer one has it. */
  #sorted(): readonly ShardFacts[] {
    const byStart = new Map<string, ShardFacts>();
    for (const facts of this.#facts.values()) {
      const other = byStart.get(facts.start);
      if (!facts.system && (other === undefined || other.group < facts.group)) byStart.set(facts.start, facts);
    }
    return [...byStart.values()].sort((a, b) => (a.start < b.start ? -1 : 1));
  }
}
