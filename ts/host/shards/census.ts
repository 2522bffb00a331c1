import { toLatin1 } from '../../base/bytes.js';
import { MiB } from '../../base/limits.js';
import type { Atlas } from '../../cluster/atlas.js';
import { confStateOf } from '../../proto/group-conf.js';
import type { ShardFacts } from '../../proto/group-words.js';
import { nodeOf } from '../../proto/replica-ids.js';
import type { StateMachine } from '../../storage/index.js';
import type { Group } from '../group.js';
import type { Hosted } from '../hosted.js';
import type { Words } from '../peers/words.js';

/** How often the sizes of active shards are measured. */
const MEASURE_MS = 5_000;

export interface CensusOptions {
  /** The id of this node. */
  readonly id: number;
  readonly atlas: Atlas;
  readonly machine: StateMachine;
  readonly words: Words;
  readonly others: () => readonly number[];
  readonly find: (group: number) => Group<unknown> | undefined;
}

/** The values whose change triggers a broadcast. */
interface Told {
  /** Zero if this node was not the leader. */
  readonly term: number;
  readonly confIndex: number;
  readonly splits: number;
  readonly size: number;
}

/**
 * Keeps the shard maps of all nodes current: a leader broadcasts its shard's descriptor whenever it changes.
 * `AntiEntropy` repairs lost broadcasts.
 */
export class Census<W> {
  readonly #o: CensusOptions;
  /** The state of each local group at its last broadcast. */
  readonly #told = new Map<number, Told>();
  /** The recent size of each locally led shard, on a logarithmic scale with steps of about 20%. */
  readonly #sizes = new Map<number, number>();
  #measuredAt = 0;

  constructor(options: CensusOptions) {
    this.#o = options;
  }

  /** Called on each tick. */
  measure(now: number, awake: Iterable<Hosted<W>>): void {
    if (now - this.#measuredAt < MEASURE_MS) return;
    this.#measuredAt = now;
    for (const { group } of awake) {
      if (group.isCurrent) this.#sizes.set(group.id, sizeOf(this.#o.machine.keyRange(group.id)?.bytes ?? 0));
    }
  }

  /**
   * Broadcasts the changed descriptors of this turn's replicas. A follower broadcasts only once after it starts, in
   * case no other node knows the group. Returns whether the local shard map has changed.
   */
  look(busy: Iterable<Hosted<W>>): boolean {
    const { version } = this.#o.atlas;
    for (const { group } of busy) {
      if (group.isCurrent || !this.#told.has(group.id)) this.#tell(group);
      else this.#resign(group.id);
    }
    return version !== this.#o.atlas.version;
  }

  /** Broadcasts the parents and children of a split. Any replica may do so; the leaders add their identity later. */
  onSplit(groups: readonly Group<W>[]): void {
    for (const group of groups) this.#tell(group);
  }

  /** Sends a descriptor to a node whose request has shown that its shard map is stale. */
  remind(node: number, id: number): void {
    const facts = this.#o.atlas.knownOf(id);
    if (facts) this.#o.words.tell(node, { what: 'shard', ...facts });
  }

  onWord(facts: ShardFacts): void {
    this.#o.atlas.learn(facts);
    this.#resign(facts.group);
  }

  onGone(group: number): void {
    this.#told.delete(group);
    this.#sizes.delete(group);
    this.#resign(group);
  }

  /**
   * If the shard map names this node as the leader but it has stepped down, broadcasts that. No other node may know it.
   */
  #resign(id: number): void {
    const facts = this.#o.atlas.knownOf(id);
    if (facts?.leader !== this.#o.id || facts.over || this.#o.find(id)?.node.role === 'leader') return;
    this.#spread({ ...facts, over: true });
  }

  #tell(group: Group<W>): void {
    const { node, confIndex, splits, applier, isCurrent } = group;
    // Wait until the configuration is applied, so that the members and the key range are from the same point in the
    // log.
    if (applier.applied < confIndex) return;
    const term = isCurrent ? node.term : 0;
    const told = this.#told.get(group.id);
    const size = this.#sizes.get(group.id) ?? 0;
    const isKnown = told?.term === term && told.confIndex === confIndex;
    if (isKnown && told.splits === splits.done && told.size === size) return;
    this.#told.set(group.id, { term, confIndex, splits: splits.done, size });
    const facts = this.#factsOf(group, term);
    if (facts !== null) this.#spread(facts);
  }

  #spread(facts: ShardFacts): void {
    const { atlas, others, words } = this.#o;
    if (!atlas.learn(facts)) return;
    const known = atlas.knownOf(facts.group) ?? facts;
    for (const other of others()) words.tell(other, { what: 'shard', ...known });
  }

  #factsOf({ id, conf, confIndex, applier }: Group<W>, term: number): ShardFacts | null {
    const place = this.#o.machine.keyRange(id);
    if (place === null) return null;
    const { voters, learners } = confStateOf(conf);
    const [start, end] = [toLatin1(place.start), toLatin1(place.end)];
    return {
      ...{ group: id, start, end, system: place.system },
      ...{ nodes: voters.map(nodeOf), learners: learners.map(nodeOf), conf: confIndex },
      ...{ leader: term === 0 ? 0 : this.#o.id, term, over: false },
      ...{ bytes: place.bytes, index: applier.applied, origin: conf.origin },
    };
  }
}

function sizeOf(bytes: number): number {
  return Math.round(4 * Math.log2(1 + bytes / MiB));
}
