import type { EraftError } from '../base/errors.js';
import type { Labels } from '../base/labels.js';
import { isOutOfDescriptors } from '../base/process-limits.js';
import type { ShardMapView } from '../placement/shard-map-cache.js';
import type { ConsistencyReply, ConsistencyRequest } from '../proto/consistency.js';
import type { ControlMessage, LoadReport } from '../proto/control-messages.js';
import { META_GROUP } from '../proto/frame.js';
import type { ReplicationFault } from '../proto/replication.js';
import type { ConsistencyStatus, DamageStatus, ReplicaFault } from '../proto/status.js';
import type { ReplicaId } from '../raft/messages.js';
import type { StorageProgress } from '../storage/index.js';
import type { Components } from './components.js';
import type { Membership, MembershipState } from './membership/membership.js';
import type { LinkMonitor } from './peers/link-monitor.js';
import type { NodeReports } from './peers/node-reports.js';
import type { PeerInfo, PeerTable } from './peers/peer-table.js';
import type { ReplicaView } from './replica-handle.js';
import type { Scheduler } from './scheduler.js';
import type { SnapshotTraffic } from './snapshot/traffic.js';

/** The committed membership of the cluster, without the methods that change it. */
export type MembershipView = Readonly<
  Pick<
    Membership,
    | 'id'
    | 'ids'
    | 'clusterId'
    | 'conf'
    | 'confIndex'
    | 'state'
    | 'build'
    | 'directoryId'
    | 'directoryIdOf'
    | 'addressOf'
    | 'highestNodeId'
  >
>;

export type LinkView = Readonly<
  Pick<LinkMonitor, 'canReach' | 'relayTo' | 'hasSlowLinkOrDisk' | 'ackTimeMs' | 'slowRoundTripMs' | 'fasterLeaders'>
>;

export interface RunState {
  isStopped: boolean;
  /** Set once a peer has shown that the data directory is an older copy. `failure` follows when that is durable. */
  rollback: string | undefined;
  failure: EraftError | null;
}

/** What this node currently knows about the cluster and about itself. Reading it has no effects. */
export class ClusterView {
  readonly nodeId: number;
  readonly membership: MembershipView;
  readonly shardMap: ShardMapView;
  /** The state and the round-trip times of the links between nodes. */
  readonly links: LinkView;
  readonly nodeReports: Pick<NodeReports, 'replicationFaultOf' | 'roomBytesOf' | 'reserveOf' | 'leastRoomBytes'>;
  readonly peers: ReadonlyMap<ReplicaId, Readonly<PeerInfo>>;
  readonly hasBrokenLink: (node: number) => boolean;

  readonly metaReplica: ReplicaView;
  readonly electionTimeoutMs: number;
  readonly #sources: Components;
  readonly #runState: Readonly<RunState>;

  constructor(sources: Components, runState: Readonly<RunState>) {
    this.#sources = sources;
    this.#runState = runState;
    this.nodeId = sources.nodeId;
    this.membership = sources.admission.membership;
    this.metaReplica = sources.admission.metaReplica;
    this.shardMap = sources.shardMap;
    this.links = sources.links;
    this.nodeReports = sources.nodeReports;
    this.peers = sources.peerTable.peers;
    this.hasBrokenLink = (node) => sources.partitionDetector.hasBrokenLink(node);
    this.electionTimeoutMs = sources.times.electionTimeoutMs;
  }

  /**
   * This node's membership state for the operator. Unlike `membership.state`, it is also 'removed' if most peers refuse
   * this node as a non-member.
   */
  get membershipState(): MembershipState {
    return this.#sources.admission.membershipState;
  }

  /** Returns how long a disconnected peer has been unreachable, and whether it was ever connected. */
  disconnectedFor(node: ReplicaId): ReturnType<PeerTable['disconnectedFor']> {
    return this.#sources.peerTable.disconnectedFor(node);
  }

  /** Returns how often this node has recently seen a peer restart. */
  recentRestartsOf(node: number): number {
    return this.#sources.peerTable.recentRestartsOf(node);
  }

  /** Returns the labels, such as the zone, with which a node was configured. */
  labelsOf(node: number): Labels {
    return node === this.nodeId ? this.#sources.labels : this.#sources.peerTable.infoOf(node).labels;
  }

  /** Returns the address at which a node serves clients, if it is known. */
  clientAddressOf(node: number): string | undefined {
    const { admission, peerTable } = this.#sources;
    return (node === this.nodeId ? admission : peerTable.infoOf(node)).clientAddress || undefined;
  }

  /** All replicas on this node. */
  get replicas(): readonly ReplicaView[] {
    return [...this.#sources.scheduler.all];
  }

  /** Returns the local replica of a group, or undefined if this node has none. */
  find(groupId: number): ReplicaView | undefined {
    return this.#sources.scheduler.find(groupId);
  }

  /** The reason why this node does not participate, or another warning for the operator. Undefined if there is none. */
  get problem(): string | undefined {
    if (this.failure !== null) return this.failure.message;
    const { rollback } = this.#runState;
    if (rollback !== undefined) return `this node has stopped, and fails once its disk has recorded why: ${rollback}`;
    return this.#sources.admission.warning || this.metaReplica.snapshotProgress;
  }

  /** True if `statusNote` reports the progress of an incoming snapshot, and not a fault. */
  get isReceivingSnapshot(): boolean {
    const { problem } = this;
    return problem === undefined ? this.statusNote !== undefined : problem === this.metaReplica.snapshotProgress;
  }

  /**
   * A note for the node's status: `this.problem` if there is one, or else the progress of an incoming shard snapshot.
   * Undefined if there is neither.
   */
  get statusNote(): string | undefined {
    const receiver = [...this.#sources.quiescence.activeReplicas].find(
      ({ snapshotProgress }) => snapshotProgress !== undefined,
    );
    return (
      this.problem || (receiver === undefined ? undefined : `shard ${receiver.groupId}: ${receiver.snapshotProgress}`)
    );
  }

  /** The reason why a quorum cannot count on this node, or undefined if it can. */
  get replicationFault(): ReplicationFault | undefined {
    return this.isStopped ? { kind: 'node', reason: 'has stopped' } : this.#sources.replicationMonitor.fault;
  }

  /** True if the disk has no room for new data, or too little for the snapshot that must replace a discarded store. */
  get isDiskFull(): boolean {
    // The storage engine also reports a full disk while it waits for a file descriptor.
    if (this.progress.roomBytes === 0) return !(this.progress.diskFull && isOutOfDescriptors());
    return this.replicas.some((replica) => !replica.damage.isIntact && replica.lacksSpaceToCatchUp);
  }

  get damage(): DamageStatus | undefined {
    return this.#sources.storeRepair.status;
  }

  /** The replicas that do not vote or have no intact data, by ascending shard id. */
  get replicaFaults(): readonly ReplicaFault[] {
    const withoutData = this.replicas
      .filter(({ damage, appliedIndex, groupId }) => !damage.isIntact || (appliedIndex === 0 && groupId !== META_GROUP))
      .map(({ groupId: shard }) => ({ shard, cause: 'noData' }) as const);
    return [...withoutData, ...this.#sources.lifecycle.faults].sort((a, b) => a.shard - b.shard);
  }

  /** On the meta group's leader, the shard for whose confirmation the removal of a node waits. */
  get shardAwaitedForRemoval(): number | undefined {
    return this.#sources.metaReplica.removalGuard.awaitedShard;
  }

  /** The number of damaged stores that this process has discarded. */
  get storeRebuilds(): number {
    return this.#sources.storeRepair.discardCount;
  }

  get consistency(): ConsistencyStatus {
    return this.#sources.consistencyChecker.status;
  }

  /** The numbers of entries that all replicas have committed and applied since the process started. */
  get entryCounts(): Scheduler['entryCounts'] {
    return this.#sources.scheduler.entryCounts;
  }

  snapshotCounts(): ReturnType<SnapshotTraffic['counts']> {
    return this.#sources.snapshotTraffic.counts();
  }

  /** True after `stop` or `fail`. */
  get isStopped(): boolean {
    return this.#runState.isStopped;
  }

  /** The storage engine's progress counters, as of the start of the last turn. */
  get progress(): StorageProgress {
    return this.#sources.scheduler.progress;
  }

  /** The fatal error that stopped this node, or null. */
  get failure(): EraftError | null {
    return this.#runState.failure;
  }
}

/** The administrative operations that the service can ask of the Raft layer. */
export interface NodeCommands {
  /** Sets the address at which this node serves clients, and announces it to the peers. */
  advertiseClientAddress(address: string): void;
  /** Asks a shard's last known leader to split it, or to move its replicas or leader. Delivery is not guaranteed. */
  sendPlacementCommand(command: ControlMessage): void;
  /** Sends this node's load to the meta group's leader. Delivery is not guaranteed. */
  sendLoadReport(report: LoadReport): void;
  /** See `ConsistencyChecker.poll`. Returns undefined if this node has no replica of the group. */
  pollConsistency(groupId: number, request: ConsistencyRequest): ConsistencyReply | undefined;
  /** Stops the node for good after a fatal error: it no longer responds, sends or writes. The process keeps running. */
  fail(cause: unknown): void;
}

/** Lets the service ask for work that belongs to no single replica. */
export interface TurnRequests {
  /** Requests a control turn. */
  requestControlTurn(): void;
  requestDataTurn(): void;
  /** Sends the queued peer messages at the end of this turn. */
  requestNetworkFlush(): void;
  /**
   * Calls `callback` once, after the next turn or when the node stops. It requests no turn, but every tick causes one.
   * The node must not have stopped yet.
   */
  afterNextTurn(callback: () => void): void;
}
