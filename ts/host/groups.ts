import { Atlas } from '../cluster/atlas.js';
import type { GroupWord } from '../proto/group-words.js';
import type { GroupBirth, Progress } from '../storage/index.js';
import type { Group } from './group.js';
import type { Hosted, RecordCounts, Shared } from './hosted.js';
import { Reach } from './peers/reach.js';
import { Words } from './peers/words.js';
import { Census } from './shards/census.js';
import { Comparisons } from './shards/comparisons.js';
import { Orders } from './shards/orders.js';
import { Residents } from './shards/residents.js';
import { Rest } from './shards/rest.js';
import type { HostService } from './surroundings.js';

/** Groups that rest, whose log is looked at in one tick. */
const TIDY_MAX = 16;

export interface GroupsOptions<W> extends Shared<W> {
  /** The group that all nodes belong to. */
  readonly first: Hosted<W>;
  /** The ids of all nodes. */
  readonly nodes: () => readonly number[];
  /** Does this node take part in anything? */
  readonly takesPart: () => boolean;
  readonly wake: () => void;
  /** May the first group's replica here have forgotten something? */
  readonly isRepairing: () => boolean;
}

/** All groups of one node: which there are, which of them have something to do, and what nodes tell each other of them. */
export class Groups<W> {
  /** Those that have something to do in the next turn, or in this one. */
  readonly busy = new Set<Hosted<W>>();
  readonly atlas: Atlas;
  readonly words: Words;
  readonly rest: Rest<W>;
  readonly orders: Orders<W>;
  readonly census: Census<W>;
  readonly comparisons: Comparisons;
  readonly reach: Reach<W>;
  readonly residents: Residents<W>;
  readonly #o: GroupsOptions<W>;
  readonly #groups = new Map<number, Hosted<W>>();
  /** Those that the storage is at work for. */
  readonly #awaiting = new Set<Hosted<W>>();
  /** Those whose commands wait for more. */
  readonly #gathering = new Set<Hosted<W>>();
  /** Those that have not had their turn in this round of `#tidyResting`. */
  #untidy: Hosted<W>[] = [];
  #recordsOfGone: RecordCounts = { committed: 0, applied: 0 };
  #births = 0;
  #service: HostService<W> | null = null;

  constructor(options: GroupsOptions<W>) {
    this.#o = options;
    const { id, first, network, clock, storage, nodes } = options;
    this.#groups.set(first.group.id, first);
    this.atlas = new Atlas(id);
    this.words = new Words(network, clock);
    const isConnected = (node: number): boolean => network.connected(node);
    this.rest = new Rest({ ...options.times, clock, words: this.words, isConnected });
    this.rest.wake(first);
    this.orders = new Orders(
      first.group.id,
      (of) => this.#groups.get(of),
      (of) => this.atlas.find(of) !== undefined,
      storage.machine,
    );
    const others = (): number[] => nodes().filter(isConnected);
    const { atlas, words } = this;
    const find = (group: number): Group<W> | undefined => this.#groups.get(group)?.group;
    this.census = new Census({ id, atlas, machine: storage.machine, words, others, find });
    this.comparisons = new Comparisons({ first: first.group.id, atlas, words, others });
    const groups = (): Group<W>[] => [...this.all].map(({ group }) => group);
    this.reach = new Reach({ id, first: first.group, words, network, logger: options.logger, nodes, groups });
    this.residents = new Residents<W>({
      ...options,
      words: this.words,
      find: (group) => this.#groups.get(group),
      holdersOf: (group) => this.atlas.holdersOf(group),
      onCome: (hosted) => this.#onCome(hosted),
      onGone: (hosted) => this.#onGone(hosted),
    });
  }

  /** Goes on with those that the data folder holds. */
  open(): void {
    this.residents.open();
  }

  listen(service: HostService<W>): void {
    this.#service = service;
    for (const hosted of this.#groups.values()) hosted.listen(service.onGroup(hosted.group));
  }

  get all(): Iterable<Hosted<W>> {
    return this.#groups.values();
  }

  /** Of all groups that this process has had. */
  get records(): RecordCounts {
    return [...this.all].reduce(withRecordsOf, this.#recordsOfGone);
  }

  find(group: number): Hosted<W> | undefined {
    return this.#groups.get(group);
  }

  /** It has something to do. */
  touch(hosted: Hosted<W>): void {
    this.join(hosted);
    this.#o.wake();
  }

  /** It has something to do in the turn that is under way, or in the next one, whenever that comes. */
  join(hosted: Hosted<W>): void {
    this.busy.add(hosted);
    this.rest.onWork(hosted);
  }

  /** It gets a turn. If it rests, it goes on resting. */
  visit(hosted: Hosted<W>): void {
    this.busy.add(hosted);
    this.#o.wake();
  }

  /** Something has happened that may concern any group. */
  touchAll(): void {
    for (const hosted of this.#groups.values()) this.busy.add(hosted);
    this.#o.wake();
  }

  /** Tells it to whoever leads the group, as far as is known. It may get lost. */
  order(word: GroupWord): void {
    const leader = this.atlas.find(word.group)?.leader ?? 0;
    if (leader === this.#o.id) this.orders.take(word);
    else if (leader !== 0) this.words.tell(leader, word);
    this.#o.wake();
  }

  /** What the storage has done since the last turn. */
  onProgress(progress: Progress): void {
    for (const hosted of this.#awaiting) if (hosted.isConcerned(progress)) this.busy.add(hosted);
    for (const hosted of this.busy) hosted.onProgress(progress);
    if (progress.births !== this.#births) this.#onBirths(this.#o.storage.births());
    this.#births = progress.births;
  }

  /** Once the convoy has arrived, the commands that have waited for it take part in the turn. */
  endGathering(): void {
    const { convoy } = this.#o;
    convoy.look();
    if (convoy.isUnderWay || this.#gathering.size === 0) return;
    for (const hosted of this.#gathering) this.busy.add(hosted);
    this.#gathering.clear();
  }

  /** Does any of this turn wait for its disk, or for a majority? */
  get awaitAnswer(): boolean {
    for (const { group } of this.busy) if (!group.unconfirmed.isEmpty || group.node.awaitsQuorum) return true;
    return false;
  }

  /** Those with nothing left to do cost nothing in the next turn. */
  endTurn(): void {
    for (const hosted of this.busy) {
      const { group } = hosted;
      group.endTurn();
      if (group.awaitsStorage || group.isBlocked) this.#awaiting.add(hosted);
      else this.#awaiting.delete(hosted);
      if (!group.proposals.isEmpty) this.#gathering.add(hosted);
      this.rest.afterTurn(hosted);
    }
    this.busy.clear();
  }

  /** @param isAdmitted - may this node stand for election? */
  tick(now: number, afterPause: boolean, progress: Progress, isAdmitted: boolean): void {
    const { awake } = this.rest;
    this.rest.look(now, (hosted) => hosted !== this.#o.first);
    this.#o.laggards.count(awake);
    for (const hosted of awake) {
      hosted.tick(now, afterPause, progress, isAdmitted);
      this.busy.add(hosted);
    }
    this.#tidyResting(now, progress);
    this.residents.sweep(awake);
    this.census.measure(now, awake);
    this.comparisons.look(now);
    this.reach.look(now);
  }

  /** See `Host.compact`. One shard that fails keeps no other from it. */
  async compact(): ReturnType<Hosted<W>['compact']> {
    const made = await this.#o.first.compact();
    let { bytes } = made;
    let failure: unknown;
    for (const hosted of [...this.all]) {
      const { group } = hosted;
      if (hosted === this.#o.first || group.isStopped || group.applier.applied === 0) continue;
      try {
        bytes += (await hosted.compact()).bytes;
      } catch (error) {
        if (this.find(group.id) === hosted) failure ??= error;
      }
    }
    if (failure !== undefined) throw failure;
    return { ...made, bytes };
  }

  stop(): void {
    for (const hosted of this.#groups.values()) hosted.stop();
  }

  #tidyResting(now: number, progress: Progress): void {
    if (this.rest.count === 0) return;
    if (this.#untidy.length === 0) this.#untidy = [...this.#groups.values()];
    for (const hosted of this.#untidy.splice(-TIDY_MAX)) {
      if (!hosted.group.isStopped && !this.rest.awake.has(hosted)) hosted.tidy(now, progress);
    }
  }

  #onBirths(births: readonly GroupBirth[]): void {
    this.residents.onBirths(births);
    const changed = new Set(births.flatMap(({ group, parent }) => [group, parent]));
    const present = [...changed].map((id) => this.#groups.get(id)?.group);
    this.census.onSplit(present.filter((group): group is Group<W> => group !== undefined));
  }

  #onCome(hosted: Hosted<W>): void {
    const { group } = hosted;
    const { conf, node } = group;
    this.#groups.set(group.id, hosted);
    this.rest.wake(hosted);
    if (this.#service !== null) hosted.listen(this.#service.onGroup(group));
    const index = group.confIndex;
    const groups = this.#groups;
    const newborn = {
      get isSettled() {
        return node.commit > index || groups.get(group.id) !== hosted; // members have changed, so it had committed
      },
    };
    groups.get(conf.parent)?.group.splits.born(newborn);
  }

  #onGone(hosted: Hosted<W>): void {
    for (const set of [this.busy, this.#awaiting, this.#gathering]) set.delete(hosted);
    this.#groups.delete(hosted.group.id);
    this.#recordsOfGone = withRecordsOf(this.#recordsOfGone, hosted);
    this.rest.forget(hosted);
    this.#o.diskNews.onGone(hosted.group.id);
    this.census.onGone(hosted.group.id);
    this.#service?.onGone(hosted.group);
  }
}

function withRecordsOf<W>(sum: RecordCounts, { records }: Hosted<W>): RecordCounts {
  return { committed: sum.committed + records.committed, applied: sum.applied + records.applied };
}
