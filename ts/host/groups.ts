import { Atlas } from '../cluster/atlas.js';
import type { GroupWord } from '../proto/group-words.js';
import type { SplitChild, StorageProgress } from '../storage/index.js';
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

/** The number of quiescent replicas whose log is checked for compaction in one tick. */
const TIDY_MAX = 16;

export interface GroupsOptions<W> extends Shared<W> {
  /** This node's replica of the meta group. */
  readonly first: Hosted<W>;
  /** Returns the ids of all nodes in the cluster. */
  readonly nodes: () => readonly number[];
  /** Returns whether this node may vote, acknowledge entries and lead. */
  readonly takesPart: () => boolean;
  readonly wake: () => void;
  /** Returns whether the local replica of the meta group is under log repair. */
  readonly isRepairing: () => boolean;
}

/**
 * Holds all replicas of a node and decides which of them run in a turn. Also owns the components that work across
 * groups, such as quiescence, replica lifecycle and descriptor broadcast.
 */
export class Groups<W> {
  /** The replicas that run in the current or next turn. */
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
  /** Replicas with a WAL write or an apply in progress. */
  readonly #awaiting = new Set<Hosted<W>>();
  /** Replicas whose commands are delayed by group commit. */
  readonly #gathering = new Set<Hosted<W>>();
  /** Replicas not yet checked in the current pass of `#compactQuiescentLogs`. */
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
      storage.stateMachine,
    );
    const others = (): number[] => nodes().filter(isConnected);
    const { atlas, words } = this;
    const find = (group: number): Group<W> | undefined => this.#groups.get(group)?.group;
    this.census = new Census({ id, atlas, machine: storage.stateMachine, words, others, find });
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

  /** Starts the shard replicas that are stored in the data directory. */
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

  /** The total over all replicas since the process started, including removed ones. */
  get records(): RecordCounts {
    return [...this.all].reduce(withRecordsOf, this.#recordsOfGone);
  }

  find(group: number): Hosted<W> | undefined {
    return this.#groups.get(group);
  }

  /** Adds the replica to the next turn, and requests that turn. */
  touch(hosted: Hosted<W>): void {
    this.join(hosted);
    this.#o.wake();
  }

  /** Adds the replica to the current or next turn, without requesting one. Unquiesces it if it is a leader. */
  join(hosted: Hosted<W>): void {
    this.busy.add(hosted);
    this.rest.onWork(hosted);
  }

  /** Like `schedule`, but does not unquiesce the replica. */
  visit(hosted: Hosted<W>): void {
    this.busy.add(hosted);
    this.#o.wake();
  }

  /** Schedules every replica, after an event that may affect any of them. */
  touchAll(): void {
    for (const hosted of this.#groups.values()) this.busy.add(hosted);
    this.#o.wake();
  }

  /** Sends a placement command to the last known leader of its group. Delivery is not guaranteed. */
  order(word: GroupWord): void {
    const leader = this.atlas.find(word.group)?.leader ?? 0;
    if (leader === this.#o.id) this.orders.take(word);
    else if (leader !== 0) this.words.tell(leader, word);
    this.#o.wake();
  }

  /** Schedules and notifies the replicas that the storage engine's progress since the last turn affects. */
  onProgress(progress: StorageProgress): void {
    for (const hosted of this.#awaiting) if (hosted.isConcerned(progress)) this.busy.add(hosted);
    for (const hosted of this.busy) hosted.onProgress(progress);
    if (progress.splitCount !== this.#births) this.#onBirths(this.#o.storage.takeSplitChildren());
    this.#births = progress.splitCount;
  }

  /** Adds the replicas with delayed commands to this turn, if the group commit that they waited for has finished. */
  endGathering(): void {
    const { convoy } = this.#o;
    convoy.look();
    if (convoy.isUnderWay || this.#gathering.size === 0) return;
    for (const hosted of this.#gathering) this.busy.add(hosted);
    this.#gathering.clear();
  }

  /** True if any replica of this turn waits for the disk or for a quorum. */
  get awaitAnswer(): boolean {
    for (const { group } of this.busy) if (!group.unconfirmed.isEmpty || group.node.awaitsQuorum) return true;
    return false;
  }

  /**
   * Records what each replica of this turn still waits for, and clears the schedule so that idle replicas cost nothing.
   */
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

  /**
   * Ticks the active replicas and runs the periodic cross-group tasks.
   * @param isAdmitted - False if this node is not admitted to the cluster. Its Raft cores then do not tick.
   */
  tick(now: number, afterPause: boolean, progress: StorageProgress, isAdmitted: boolean): void {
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

  /**
   * See `MultiRaft.compact`. If one shard fails, the others are still compacted and the first error is thrown at the
   * end.
   */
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

  #tidyResting(now: number, progress: StorageProgress): void {
    if (this.rest.count === 0) return;
    if (this.#untidy.length === 0) this.#untidy = [...this.#groups.values()];
    for (const hosted of this.#untidy.splice(-TIDY_MAX)) {
      if (!hosted.group.isStopped && !this.rest.awake.has(hosted)) hosted.tidy(now, progress);
    }
  }

  #onBirths(births: readonly SplitChild[]): void {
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
        // A replica is removed only by a membership change, so a removed child has also committed an entry.
        return node.commit > index || groups.get(group.id) !== hosted;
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
