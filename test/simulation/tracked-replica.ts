import type { Replica } from '../../ts/multiraft/replica.js';
import { META_GROUP } from '../../ts/proto/frame.js';
import type { RaftNode, ReplicaId } from '../../ts/raft/index.js';
import { DiskImage } from './disk-image.js';
import type { SimulatedNode } from './node.js';

/**
 * The simulator's view of one replica: its live Raft state, and a model of what its disk should contain. This object
 * is kept across restarts of the node.
 */
export class TrackedReplica {
  readonly node: SimulatedNode;
  readonly group: number;
  /** The expected contents of the disk. */
  image = new DiskImage();
  /**
   * The disk's contents before it was wiped or rolled back to an older copy. Null if neither happened.
   * Votes and acknowledgements that were sent before that loss are checked against these contents.
   */
  lostImage: DiskImage | null = null;
  /** Whether the replica's removal has started. It must not send or write anything from then on. */
  isRemoved = false;
  /** Whether the removal is durable. The replica must never reappear from then on. */
  isRemovalDurable = false;
  /** The keys whose value is altered in this replica. See divergence/altered-data.ts. */
  alteredKeys = new Set<string>();
  readonly #id: ReplicaId;
  /**
   * The node's `MultiRaft` at the time when `#runningReplica` was cached. A restart creates a new `MultiRaft`, which
   * invalidates the cache.
   */
  #multiRaft: object | null = null;
  #runningReplica: Replica | null = null;

  /**
   * @param id - The replica id, or 0 to use the node's id. It is 0 for the meta group: there, replica ids are node
   *   ids, and a joining node has no id yet when this is constructed.
   */
  constructor(node: SimulatedNode, group: number, id: ReplicaId) {
    this.node = node;
    this.group = group;
    this.#id = id;
  }

  /** The replica id, which is never reused within the group. */
  get id(): ReplicaId {
    return this.#id === 0 ? this.node.id : this.#id;
  }

  /** The replica in the running process. Null if the node is down, has failed or has not started the replica yet. */
  get runningReplica(): Replica | null {
    const { multiRaft } = this.node;
    if (multiRaft === null || this.isRemoved) return null;
    if (this.group === META_GROUP) return multiRaft.metaReplica;
    // A replica that may have lost data is stopped long before its removal starts.
    if (this.#multiRaft !== multiRaft || this.#runningReplica?.isStopped) this.#runningReplica = null;
    this.#multiRaft = multiRaft;
    this.#runningReplica ??= multiRaft.replicas.find(({ groupId }) => groupId === this.group) ?? null;
    return this.#runningReplica;
  }

  /** Whether a test or a fault explains why the replica differs from a quorum, or is marked as diverged. */
  get mayHaveDiverged(): boolean {
    return this.node.hasAlteredData || this.node.divergentGroups.has(this.group);
  }

  get hasUsableLease(): boolean {
    // The lease may belong to a later replica of the group on the same node.
    return this.node.hasUsableLease(this.group) && (this.node.tracker.find(this.group) ?? this) === this;
  }

  get raft(): RaftNode | null {
    return this.runningReplica?.inspect().raft ?? null;
  }

  /** An installation continues in the storage engine even if the replica is stopped. */
  get isInstallingSnapshot(): boolean {
    return this.raft?.installing === true || this.node.storage?.snapshots.isInstalling(this.group) === true;
  }
}
