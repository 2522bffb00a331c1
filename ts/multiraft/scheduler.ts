import { ShardMapCache } from '../placement/shard-map-cache.js';
import type { ControlMessage } from '../proto/control-messages.js';
import type { SplitChild, StorageProgress } from '../storage/index.js';
import { ConsistencyChecker } from './consistency/checker.js';
import type { MultiRaftService } from './dependencies.js';
import { durablePositionOf } from './membership/durable-position.js';
import { ControlMessageSender } from './peers/control-messages.js';
import { LinkMonitor } from './peers/link-monitor.js';
import { PartitionDetector } from './peers/partial-partition.js';
import { SlowLeaderDetector } from './peers/slow-leader.js';
import type { EntryCounts, NodeContext, Replica } from './replica.js';
import { AntiEntropy } from './shards/anti-entropy.js';
import { DescriptorBroadcast } from './shards/descriptor-broadcast.js';
import { ReplicaLifecycle } from './shards/lifecycle.js';
import { PlacementCommandHandler } from './shards/placement-commands.js';
import { Quiescence } from './shards/quiescence.js';

/**
 * The number of replicas that one tick visits, to compact the logs of those that are quiescent (idle and not ticking).
 */
const COMPACTION_CHECKS_PER_TICK = 16;

export interface SchedulerOptions extends NodeContext {
  /** This node's replica of the meta group, the Raft group of which every node is a member. */
  readonly metaReplica: Replica;
  /** Returns the ids of all nodes in the cluster. */
  readonly nodes: () => readonly number[];
  /** Returns whether this node may vote, acknowledge entries and lead. */
  readonly isParticipating: () => boolean;
  readonly requestTurn: () => void;
  /** Returns whether the local replica of the meta group is repairing a damaged log. */
  readonly isRepairing: () => boolean;
}

/**
 * Holds all replicas of a node and decides which of them run in a *turn*, one iteration of the `MultiRaft` event loop.
 *
 * Also owns the components that work across groups:
 * - `quiescence` stops the ticks of idle (*quiescent*) groups. The other groups are *active*.
 * - `lifecycle` creates and destroys replicas.
 * - `descriptorBroadcast` and `antiEntropy` maintain the *shard map*, this node's cache of each shard's descriptor (key
 *   range, members and leader).
 * - `controlMessages` sends messages to other nodes outside the Raft protocol.
 * - `placementCommands` executes commands to split a shard, or to move its replicas or leader.
 * - `partitionDetector` gives up this node's leaderships if it reaches fewer peers than other nodes do.
 * - `consistencyChecker` compares the replicas of each group.
 * - `links` measures the links between nodes, and `#slowLeaderDetector` gives up leaderships if they are slow.
 */
export class Scheduler {
  /** The replicas that run in the current or next turn. */
  readonly scheduled = new Set<Replica>();
  readonly shardMap: ShardMapCache;
  readonly controlMessages: ControlMessageSender;
  readonly quiescence: Quiescence;
  readonly placementCommands: PlacementCommandHandler;
  readonly descriptorBroadcast: DescriptorBroadcast;
  readonly antiEntropy: AntiEntropy;
  readonly partitionDetector: PartitionDetector;
  readonly links: LinkMonitor;
  readonly lifecycle: ReplicaLifecycle;
  readonly consistencyChecker: ConsistencyChecker;
  readonly #slowLeaderDetector: SlowLeaderDetector;
  readonly #options: SchedulerOptions;
  readonly #replicas = new Map<number, Replica>();
  /** Replicas with a WAL write or an apply in progress, and those that are blocked because the WAL's queue is full. */
  readonly #awaitingStorage = new Set<Replica>();
  /**
   * Replicas whose proposals wait for the WAL write in flight, so that all groups can share the next one (group
   * commit).
   */
  readonly #awaitingGroupCommit = new Set<Replica>();
  /** Replicas not yet checked in the current pass of `#compactQuiescentLogs`. */
  #compactionQueue: Replica[] = [];
  #entryCountsOfRemovedReplicas: EntryCounts = { committed: 0, applied: 0 };
  /** The replica whose entries became durable most recently. */
  #lastWritten: Replica | undefined;
  /** The number of groups that splits have created, as of the last `onProgress`. */
  #splitCount = 0;
  /** The layer above, such as the key-value service. Null until `attachService`. */
  #service: MultiRaftService | null = null;

  constructor(options: SchedulerOptions) {
    this.#options = options;
    const { nodeId, metaReplica, network, clock, storage, nodes } = options;
    this.#replicas.set(metaReplica.groupId, metaReplica);
    this.shardMap = new ShardMapCache(nodeId);
    this.controlMessages = new ControlMessageSender(network, clock);
    const isConnected = (nodeId: number): boolean => network.connected(nodeId);
    this.quiescence = new Quiescence({ ...options.times, clock, controlMessages: this.controlMessages, isConnected });
    // `unquiesce` also registers a new replica as active.
    this.quiescence.unquiesce(metaReplica);
    this.placementCommands = new PlacementCommandHandler(
      metaReplica.groupId,
      (groupId) => this.#replicas.get(groupId),
      (groupId) => this.shardMap.find(groupId) !== undefined,
      storage.stateMachine,
    );
    const connectedPeers = (): number[] => nodes().filter(isConnected);
    const { shardMap, controlMessages } = this;
    const find = (groupId: number): Replica | undefined => this.#replicas.get(groupId);
    this.descriptorBroadcast = new DescriptorBroadcast({
      nodeId,
      shardMap,
      stateMachine: storage.stateMachine,
      controlMessages,
      connectedPeers,
      find,
    });
    this.antiEntropy = new AntiEntropy({ metaGroupId: metaReplica.groupId, shardMap, controlMessages, connectedPeers });
    const replicas = (): Replica[] => [...this.all];
    this.partitionDetector = new PartitionDetector({
      nodeId,
      metaReplica,
      controlMessages,
      network,
      logger: options.logger,
      nodes,
      replicas,
    });
    this.consistencyChecker = new ConsistencyChecker({ ...options, controlMessages, shardMap, find, replicas });
    const onRelayChange = (node: number, hasRelay: boolean): void =>
      hasRelay ? shardMap.onNodeReachable(node) : shardMap.onNodeUnreachable(node);
    const durablePosition = () => this.#lastWritten && durablePositionOf(this.#lastWritten);
    this.links = new LinkMonitor({ nodeId, controlMessages, nodes, isConnected, onRelayChange, durablePosition });
    this.#slowLeaderDetector = new SlowLeaderDetector({
      nodeId,
      logger: options.logger,
      links: this.links,
      hasBrokenLink: (node) => this.partitionDetector.hasBrokenLink(node),
      replicas,
    });
    this.lifecycle = new ReplicaLifecycle({
      ...options,
      controlMessages: this.controlMessages,
      find: (groupId) => this.#replicas.get(groupId),
      nodesOf: (groupId) => this.shardMap.nodesOf(groupId),
      onReplicaAdded: (replica) => this.#onReplicaAdded(replica),
      onReplicaRemoved: (replica) => this.#onReplicaRemoved(replica),
    });
  }

  /** Starts the shard replicas that are stored in the data directory. */
  open(): void {
    this.lifecycle.open();
  }

  attachService(service: MultiRaftService): void {
    this.#service = service;
    for (const replica of this.#replicas.values()) replica.setListener(service.onReplicaAdded(replica));
  }

  get all(): Iterable<Replica> {
    return this.#replicas.values();
  }

  /** The numbers of entries that all replicas, including removed ones, have committed and applied since startup. */
  get entryCounts(): EntryCounts {
    return [...this.all].reduce(addEntryCounts, this.#entryCountsOfRemovedReplicas);
  }

  find(groupId: number): Replica | undefined {
    return this.#replicas.get(groupId);
  }

  /** Adds the replica to the next turn, and requests that turn. */
  schedule(replica: Replica): void {
    this.enqueue(replica);
    this.#options.requestTurn();
  }

  /**
   * Adds the replica to the current or next turn, without requesting a turn. A quiescent leader becomes active again.
   */
  enqueue(replica: Replica): void {
    this.scheduled.add(replica);
    this.quiescence.onWork(replica);
  }

  /** Like `schedule`, but a quiescent replica stays quiescent. */
  scheduleQuietly(replica: Replica): void {
    this.scheduled.add(replica);
    this.#options.requestTurn();
  }

  /** Schedules every replica, after an event that may affect any of them. */
  scheduleAll(): void {
    for (const replica of this.#replicas.values()) this.scheduled.add(replica);
    this.#options.requestTurn();
  }

  /**
   * Sends a command to split a shard, or to move its replicas or leader, to the shard's last known leader. Delivery is
   * not guaranteed.
   */
  sendPlacementCommand(command: ControlMessage): void {
    const leader = this.shardMap.find(command.group)?.leader ?? 0;
    if (leader === this.#options.nodeId) this.placementCommands.handle(command);
    else if (leader !== 0) this.controlMessages.send(leader, command);
    this.#options.requestTurn();
  }

  /**
   * Schedules the replicas whose storage operations have completed, and passes `progress` to all scheduled replicas.
   */
  onProgress(progress: StorageProgress): void {
    for (const replica of this.#awaitingStorage) if (replica.isAffectedBy(progress)) this.scheduled.add(replica);
    for (const replica of this.scheduled) {
      const { durableIndex } = replica.raft;
      replica.onProgress(progress);
      if (replica.raft.durableIndex > durableIndex) this.#lastWritten = replica;
    }
    if (progress.splitCount !== this.#splitCount) this.#onSplitsApplied(this.#options.storage.takeSplitChildren());
    this.#splitCount = progress.splitCount;
  }

  /** Adds the replicas in `#awaitingGroupCommit` to this turn, if the write that they waited for has finished. */
  resumeDelayedProposals(): void {
    const { groupCommit } = this.#options;
    groupCommit.update();
    if (groupCommit.isInFlight || this.#awaitingGroupCommit.size === 0) return;
    for (const replica of this.#awaitingGroupCommit) this.scheduled.add(replica);
    this.#awaitingGroupCommit.clear();
  }

  /** True if any replica of this turn waits for the disk or for a quorum. */
  get awaitsDiskOrQuorum(): boolean {
    for (const replica of this.scheduled) if (!replica.pendingWrites.isEmpty || replica.raft.awaitsQuorum) return true;
    return false;
  }

  /**
   * Records what each replica of this turn still waits for, and clears the schedule so that idle replicas cost nothing.
   */
  endTurn(): void {
    for (const replica of this.scheduled) {
      replica.endTurn();
      if (replica.awaitsStorage || replica.isBlocked) this.#awaitingStorage.add(replica);
      else this.#awaitingStorage.delete(replica);
      if (!replica.proposals.isEmpty) this.#awaitingGroupCommit.add(replica);
      this.quiescence.afterTurn(replica);
    }
    this.scheduled.clear();
  }

  /**
   * Ticks the active replicas and runs the periodic cross-group tasks.
   * @param afterPause - True if the process has just resumed from a pause, so that the silence of peers proves nothing.
   * @param isAdmitted - False if the cluster has not accepted this node as a member. Its replicas' Raft clocks then
   *   stand still.
   */
  tick(now: number, afterPause: boolean, progress: StorageProgress, isAdmitted: boolean): void {
    const { activeReplicas } = this.quiescence;
    // The callback says which replicas may become quiescent.
    this.quiescence.tick(now, (replica) => replica !== this.#options.metaReplica);
    this.#options.laggingFollowers.recount(activeReplicas);
    for (const replica of activeReplicas) {
      replica.tick(now, afterPause, progress, isAdmitted);
      this.scheduled.add(replica);
    }
    this.#compactQuiescentLogs(now, progress);
    this.lifecycle.tick(activeReplicas);
    this.descriptorBroadcast.measureSizes(now, activeReplicas);
    this.antiEntropy.tick(now);
    this.partitionDetector.tick(now);
    this.consistencyChecker.tick(now);
    this.links.tick(now);
    this.#slowLeaderDetector.tick(now);
  }

  /**
   * Creates a snapshot of each replica and compacts its log. Returns the meta group's snapshot, with `bytes` set to the
   * total size of all snapshots. If one shard fails, the others are still compacted and the first error is thrown at
   * the end.
   */
  async compact(): ReturnType<Replica['compact']> {
    const metaSnapshot = await this.#options.metaReplica.compact();
    let { bytes } = metaSnapshot;
    let failure: unknown;
    for (const replica of [...this.all]) {
      if (replica === this.#options.metaReplica || replica.isStopped || replica.applier.applied === 0) continue;
      try {
        bytes += (await replica.compact()).bytes;
      } catch (error) {
        // Ignore the error if the replica was removed in the meantime.
        if (this.find(replica.groupId) === replica) failure ??= error;
      }
    }
    if (failure !== undefined) throw failure;
    return { ...metaSnapshot, bytes };
  }

  stop(): void {
    this.consistencyChecker.stop();
    for (const replica of this.#replicas.values()) replica.stop();
  }

  #compactQuiescentLogs(now: number, progress: StorageProgress): void {
    if (this.quiescence.quiescentCount === 0) return;
    if (this.#compactionQueue.length === 0) this.#compactionQueue = [...this.#replicas.values()];
    for (const replica of this.#compactionQueue.splice(-COMPACTION_CHECKS_PER_TICK)) {
      if (!replica.isStopped && !this.quiescence.activeReplicas.has(replica))
        replica.compactQuiescentLog(now, progress);
    }
  }

  #onSplitsApplied(children: readonly SplitChild[]): void {
    this.lifecycle.onSplitsApplied(children);
    const changed = new Set(children.flatMap(({ group, parent }) => [group, parent]));
    const present = [...changed].map((groupId) => this.#replicas.get(groupId));
    this.descriptorBroadcast.onSplit(present.filter((replica): replica is Replica => replica !== undefined));
  }

  #onReplicaAdded(replica: Replica): void {
    const { conf, raft } = replica;
    this.#replicas.set(replica.groupId, replica);
    this.quiescence.unquiesce(replica);
    if (this.#service !== null) replica.setListener(this.#service.onReplicaAdded(replica));
    // If a split created this group, its parent makes no membership change until the group has committed an entry. For
    // any other group, `conf.parent` is zero, so the lookup below finds no parent.
    const initialConfIndex = replica.confIndex;
    const replicas = this.#replicas;
    const pendingChild = {
      get hasCommitted() {
        // A replica is removed only by a membership change, so a removed child has also committed an entry.
        return raft.commit > initialConfIndex || replicas.get(replica.groupId) !== replica;
      },
    };
    replicas.get(conf.parent)?.splits.onChildCreated(pendingChild);
  }

  #onReplicaRemoved(replica: Replica): void {
    for (const set of [this.scheduled, this.#awaitingStorage, this.#awaitingGroupCommit]) set.delete(replica);
    this.#replicas.delete(replica.groupId);
    if (this.#lastWritten === replica) this.#lastWritten = undefined;
    this.#entryCountsOfRemovedReplicas = addEntryCounts(this.#entryCountsOfRemovedReplicas, replica);
    this.quiescence.remove(replica);
    this.#options.diskHealthLog.onReplicaRemoved(replica.groupId);
    this.descriptorBroadcast.onReplicaRemoved(replica.groupId);
    this.#service?.onReplicaRemoved(replica);
  }
}

function addEntryCounts(sum: EntryCounts, { entryCounts }: Replica): EntryCounts {
  return { committed: sum.committed + entryCounts.committed, applied: sum.applied + entryCounts.applied };
}
