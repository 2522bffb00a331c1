import { replicaOnNode } from '../../ts/host/shards/shard-members.js';
import { META_GROUP } from '../../ts/proto/frame.js';
import { decodeGroupConf } from '../../ts/proto/group-conf.js';
import type { ReplicaId } from '../../ts/raft/index.js';
import type { SplitChild, GroupRecovery } from '../../ts/storage/index.js';
import { DiskImage, type Head, type Recovered, type Submission } from './disk-image.js';
import { Holding } from './holding.js';
import type { Replica } from './replica.js';

/** The split that created a group: entry `index` of the parent's log. */
export type Origin = Pick<SplitChild, 'parent' | 'index' | 'term'>;

/** Receives events about a node's replicas. All methods are optional. */
export interface HoldingsWatch {
  /**
   * Called when a replica first appears on a node.
   *
   * @param origin - The split that created it, or null if it was not created by a local split.
   */
  came?(holding: Holding, origin: Origin | null): void;
  /** Called when the node has applied the split that creates this replica. */
  born?(holding: Holding, birth: SplitChild): void;
  started?(holding: Holding, recovered: Recovered | null): void;
  onSubmit?(holding: Holding, submission: Submission): void;
  /** Returns the group's entries up to the given one, from any disk that has had them. */
  history?(group: number, index: number, term: number): readonly Head[];
}

/** The saved state of each replica, for rolling back a data directory. */
type Copies = readonly (readonly [group: number, id: ReplicaId, image: DiskImage, isGone: boolean])[];

/** Tracks the replicas of one node by observing the calls to its storage and their results. */
export class Holdings {
  /** The replica of the meta group, which every node has. */
  readonly first: Holding;
  readonly #node: Replica;
  readonly #watch: HoldingsWatch;
  readonly #all = new Map<number, Holding>();

  constructor(node: Replica, watch: HoldingsWatch) {
    this.#node = node;
    this.#watch = watch;
    this.first = new Holding(node, META_GROUP, 0);
    this.#all.set(META_GROUP, this.first);
  }

  get all(): Iterable<Holding> {
    return this.#all.values();
  }

  find(group: number): Holding | undefined {
    return this.#all.get(group);
  }

  // ---- Startup

  /** @param foundBitRot - Whether recovery has detected injected bit rot. */
  opened(groups: readonly GroupRecovery[], isRotten: boolean): void {
    for (const found of groups) {
      const holding = this.#all.get(found.group) ?? this.#found(found);
      if (holding === null) continue;
      holding.isGone = false; // the node crashed before the removal was durable
      if (found.damaged !== undefined && isRotten) {
        holding.lost = holding.image;
        holding.image = holding.lost.beginning(found);
      }
      this.#watch.started?.(holding, found);
    }
    for (const holding of this.#all.values()) {
      if (groups.some(({ group }) => group === holding.group)) continue;
      if (holding.isGone) this.left(holding.group);
      else this.#watch.started?.(holding, null);
    }
  }

  /** Tracks a split child that recovery found, but that the storage had not reported before the crash. */
  #found({ group, conf, compactedIndex: index, compactedTerm: term }: GroupRecovery): Holding | null {
    if (conf === undefined) return null;
    const members = decodeGroupConf(conf);
    const id = replicaOnNode(members, this.#node.id);
    if (id === 0) return null;
    const holding = this.#add(group, id, { parent: members.parent, index, term });
    holding.image.begin(this.#watch.history?.(members.parent || group, index, term) ?? []);
    return holding;
  }

  #add(group: number, id: ReplicaId, origin: Origin | null): Holding {
    const holding = new Holding(this.#node, group, id);
    this.#all.set(group, holding);
    this.#watch.came?.(holding, origin);
    return holding;
  }

  // ---- Storage events

  born(birth: SplitChild): void {
    const { group, parent, index, conf } = birth;
    const id = replicaOnNode(decodeGroupConf(conf), this.#node.id);
    if (id === 0) return; // this node joined the parent later and is not a member of the child
    const before = this.#all.get(group);
    const holding = before?.id === id ? before : this.#add(group, id, birth);
    holding.image.begin(this.#all.get(parent)?.image.log.slice(0, index) ?? []);
    this.#watch.born?.(holding, birth);
  }

  /** Called when a group's configuration is saved, which may be the first write of a new replica. */
  noted(group: number, conf: Uint8Array): void {
    const id = replicaOnNode(decodeGroupConf(conf), this.#node.id);
    const known = this.#all.get(group);
    // A replica that crashed before it stored any entry may be superseded by one with a higher id.
    if (id !== 0 && (known === undefined || (known.id < id && known.image.log.length === 0)))
      this.#add(group, id, null);
  }

  onSubmit(group: number, submission: Submission): void {
    const holding = this.#all.get(group);
    if (holding === undefined) return;
    holding.image.submit(submission);
    this.#watch.onSubmit?.(holding, submission);
  }

  /** Marks submissions durable up to `walSequence`, and their terms and votes up to `voteSequence`. */
  durable(ticket: number, votes: number): void {
    for (const { image } of this.#all.values()) image.confirm(ticket, votes);
  }

  installing(group: number, index: number, term: number): void {
    this.#all.get(group)?.image.install(this.#watch.history?.(group, index, term) ?? []);
  }

  installed(group: number): void {
    this.#all.get(group)?.image.installed();
  }

  notInstalled(group: number): void {
    this.#all.get(group)?.image.notInstalled();
  }

  leaving(group: number): void {
    const holding = this.#all.get(group);
    if (holding !== undefined) holding.isGone = true;
  }

  left(group: number): void {
    const holding = this.#all.get(group);
    if (holding !== undefined) holding.hasLeft = true;
    this.#all.delete(group);
  }

  // ---- Disk replacement

  copy(): Copies {
    return [...this.#all.values()].map(({ group, id, image, isGone }) => [group, id, image.copy(), isGone]);
  }

  /** Switches to a disk with the `saved` contents. The old images are kept, because peers may have relied on them. */
  replace(copies: Copies): void {
    for (const holding of this.#all.values()) {
      holding.lost = holding.image;
      holding.image = new DiskImage();
    }
    const before = new Map(this.#all);
    this.#all.clear();
    this.#all.set(META_GROUP, this.first);
    for (const [group, id, image, isGone] of copies) {
      const known = before.get(group);
      const holding = known?.id === id ? known : this.#add(group, id, null);
      this.#all.set(group, holding);
      holding.image = image;
      holding.isGone = isGone; // recovery shows whether the removal was durable
    }
  }

  /** Discards the lost images once log repair has finished. */
  repaired(): void {
    for (const holding of this.#all.values()) holding.lost = null;
  }
}
