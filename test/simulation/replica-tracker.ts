// Keeps a model (DiskImage) of what each replica of a simulated node should have on disk. A replica appears when its
// node applies a shard split, which creates a child group, or when a shard moves to the node.
import { replicaOnNode } from '../../ts/multiraft/shards/shard-members.js';
import { META_GROUP } from '../../ts/proto/frame.js';
import { decodeGroupConf, inheritedFrom } from '../../ts/proto/group-conf.js';
import type { ReplicaId } from '../../ts/raft/index.js';
import type { GroupRecovery, SplitChild } from '../../ts/storage/index.js';
import { DiskImage, type EntryHeader, type RecoveredLog, type WalSubmission } from './disk-image.js';
import type { SimulatedNode } from './node.js';
import { TrackedReplica } from './tracked-replica.js';

/** The split that created a group: entry `index` of the parent's log. */
export type SplitOrigin = Pick<SplitChild, 'parent' | 'index' | 'term'>;

/** Receives events about a node's replicas. All methods are optional. */
export interface ReplicaObserver {
  /**
   * Called when a replica first appears on a node.
   *
   * @param origin - The split that created it, or null if it was not created by a local split.
   */
  onReplicaCreated?(replica: TrackedReplica, origin: SplitOrigin | null): void;
  /** Called when the node has applied the split that creates this replica. */
  onSplit?(replica: TrackedReplica, child: SplitChild): void;
  /** Called when the node has opened its disk. `recovered` is null if the disk has no state for the group. */
  onRecovered?(replica: TrackedReplica, recovered: RecoveredLog | null): void;
  /** Called when the replica submits entries or its hard state to the write-ahead log. */
  onSubmit?(replica: TrackedReplica, submission: WalSubmission): void;
  /** Returns the group's entries up to the given one, from any disk that has had them. */
  entriesUpTo?(group: number, index: number, term: number): readonly EntryHeader[];
}

/** The saved state of each replica, for rolling back a data directory. */
type SavedReplicas = readonly (readonly [group: number, id: ReplicaId, image: DiskImage, isRemoved: boolean])[];

/** Tracks the replicas of one node by observing the calls to its storage and their results. */
export class ReplicaTracker {
  /** The replica of the meta group, which stores the cluster's metadata and is on every node. */
  readonly meta: TrackedReplica;
  readonly #node: SimulatedNode;
  readonly #observer: ReplicaObserver;
  readonly #replicas = new Map<number, TrackedReplica>();

  constructor(node: SimulatedNode, observer: ReplicaObserver) {
    this.#node = node;
    this.#observer = observer;
    this.meta = new TrackedReplica(node, META_GROUP, /* id: 0 selects the node's id */ 0);
    this.#replicas.set(META_GROUP, this.meta);
  }

  get all(): Iterable<TrackedReplica> {
    return this.#replicas.values();
  }

  find(group: number): TrackedReplica | undefined {
    return this.#replicas.get(group);
  }

  // ---- Startup

  /** Called when the node has opened its disk and recovered `groups`. */
  onOpened(groups: readonly GroupRecovery[]): void {
    for (const recovered of groups) {
      const existing = this.#replicas.get(recovered.group);
      const replica =
        existing === undefined || isErasedChild(existing, recovered) ? this.#trackRecoveredChild(recovered) : existing;
      if (replica === null) continue;
      replica.isRemoved = false; // any removal that had started was lost in the crash
      this.#observer.onRecovered?.(replica, recovered);
    }
    for (const replica of this.#replicas.values()) {
      if (groups.some(({ group }) => group === replica.group)) continue;
      if (replica.isRemoved) this.onRemovalDurable(replica.group);
      else this.#observer.onRecovered?.(replica, /* recovered */ null);
    }
  }

  /** Tracks a split child that the storage had not reported before the crash. */
  #trackRecoveredChild(recovered: GroupRecovery): TrackedReplica | null {
    const { group, conf, compactedIndex: index, compactedTerm: term } = recovered;
    if (conf === undefined) return null;
    const members = decodeGroupConf(conf);
    const id = replicaOnNode(members, this.#node.id);
    if (id === 0) return null; // this node is not a member
    const replica =
      this.#replicas.get(group) ?? this.#add(group, id, { parent: inheritedFrom(members) ?? 0, index, term });
    // The child starts with the parent's entries up to `index`. After the child's first configuration change, `parent`
    // is 0, and the entries are looked up under the child's own group id.
    replica.image.initFromSplit(this.#observer.entriesUpTo?.(inheritedFrom(members) ?? group, index, term) ?? []);
    return replica;
  }

  #add(group: number, id: ReplicaId, origin: SplitOrigin | null): TrackedReplica {
    const replica = new TrackedReplica(this.#node, group, id);
    this.#replicas.set(group, replica);
    this.#observer.onReplicaCreated?.(replica, origin);
    return replica;
  }

  // ---- Storage events

  onSplit(child: SplitChild): void {
    const { group, parent, index, conf } = child;
    const id = replicaOnNode(decodeGroupConf(conf), this.#node.id);
    if (id === 0) return; // this node joined the parent later and is not a member of the child
    const existing = this.#replicas.get(group);
    const replica = existing?.id === id ? existing : this.#add(group, id, child);
    replica.image.initFromSplit(this.#replicas.get(parent)?.image.log.slice(0, index) ?? []);
    this.#observer.onSplit?.(replica, child);
  }

  /** Called when a group's configuration is saved, which may be the first write of a new replica. */
  onConfSaved(group: number, conf: Uint8Array): void {
    const id = replicaOnNode(decodeGroupConf(conf), this.#node.id);
    const existing = this.#replicas.get(group);
    // A replica that crashed before it stored any entry may be superseded by one with a higher id.
    if (id !== 0 && (existing === undefined || (existing.id < id && existing.image.log.length === 0)))
      this.#add(group, id, /* origin */ null);
  }

  onSubmit(group: number, submission: WalSubmission): void {
    const replica = this.#replicas.get(group);
    if (replica === undefined) return;
    replica.image.submit(submission);
    this.#observer.onSubmit?.(replica, submission);
  }

  /** Marks submissions durable up to `walSequence`, and their terms and votes up to `voteSequence`. */
  onDurable(walSequence: number, voteSequence: number): void {
    for (const { image } of this.#replicas.values()) image.markDurable(walSequence, voteSequence);
  }

  /** Called when a replica starts to install a snapshot that ends at this index and term. */
  onInstallStarted(group: number, index: number, term: number): void {
    this.#replicas.get(group)?.image.beginInstall(this.#observer.entriesUpTo?.(group, index, term) ?? []);
  }

  onInstallFinished(group: number): void {
    this.#replicas.get(group)?.image.finishInstall();
  }

  onInstallFailed(group: number): void {
    this.#replicas.get(group)?.image.abortInstall();
  }

  onRemovalStarted(group: number): void {
    const replica = this.#replicas.get(group);
    if (replica !== undefined) replica.isRemoved = true;
  }

  onRemovalDurable(group: number): void {
    const replica = this.#replicas.get(group);
    if (replica === undefined) return;
    replica.isRemovalDurable = true;
    this.#replicas.delete(group);
  }

  // ---- Disk replacement

  copy(): SavedReplicas {
    return [...this.#replicas.values()].map(({ group, id, image, isRemoved }) => [group, id, image.copy(), isRemoved]);
  }

  /**
   * Switches to a disk with the `saved` contents. Each old model is kept as `lostImage`, because peers may have relied
   * on the votes and acknowledgements that the old disk held.
   */
  replace(saved: SavedReplicas): void {
    for (const replica of this.#replicas.values()) {
      replica.lostImage = replica.image;
      replica.image = new DiskImage();
    }
    const previous = new Map(this.#replicas);
    this.#replicas.clear();
    this.#replicas.set(META_GROUP, this.meta);
    for (const [group, id, image, isRemoved] of saved) {
      const existing = previous.get(group);
      const replica = existing?.id === id ? existing : this.#add(group, id, /* origin */ null);
      this.#replicas.set(group, replica);
      replica.image = image;
      replica.isRemoved = isRemoved; // recovery shows whether the removal was durable
    }
  }
}

/** Returns whether an earlier crash has erased the replica, and its split has created it again. */
function isErasedChild({ image }: TrackedReplica, { conf, confIndex, lastIndex }: GroupRecovery): boolean {
  if (image.hardState.term > 0 || image.log.length > 0 || conf === undefined) return false;
  return decodeGroupConf(conf).isInherited === true && lastIndex > 0 && lastIndex === confIndex;
}
