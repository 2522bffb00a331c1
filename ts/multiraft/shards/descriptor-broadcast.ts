import { toLatin1 } from '../../base/bytes.js';
import { MiB } from '../../base/limits.js';
import type { ShardMapCache } from '../../placement/shard-map-cache.js';
import type { ShardDescriptor } from '../../proto/control-messages.js';
import { confStateOf } from '../../proto/group-conf.js';
import { nodeOf } from '../../proto/replica-ids.js';
import type { StateMachine } from '../../storage/index.js';
import type { ControlMessageSender } from '../peers/control-messages.js';
import type { Replica } from '../replica.js';

/** How often the sizes of shards are measured. Idle shards are skipped. */
const MEASURE_INTERVAL_MS = 5_000;

export interface DescriptorBroadcastOptions {
  readonly nodeId: number;
  readonly shardMap: ShardMapCache;
  readonly stateMachine: StateMachine;
  readonly controlMessages: ControlMessageSender;
  readonly connectedPeers: () => readonly number[];
  /** Returns the local replica of a group, if there is one. */
  readonly find: (groupId: number) => Replica | undefined;
}

/** The values whose change triggers a broadcast. */
interface BroadcastState {
  /** The term in which this node led the group. Zero if it was not the leader. */
  readonly term: number;
  /** The log index of the group's configuration. */
  readonly confIndex: number;
  /** The number of splits that the replica has applied. */
  readonly splitCount: number;
  /** See `sizeClassOf`. */
  readonly sizeClass: number;
}

/**
 * Keeps the shard maps of all nodes current. A shard map is a node's cache of *descriptors*, each with one shard's key
 * range, members and leader. A leader broadcasts its shard's descriptor whenever it changes, and `AntiEntropy` repairs
 * lost broadcasts.
 */
export class DescriptorBroadcast {
  readonly #options: DescriptorBroadcastOptions;
  /** The state of each local group at its last broadcast. */
  readonly #lastBroadcast = new Map<number, BroadcastState>();
  /** The last measured size class of each shard that this node leads. */
  readonly #sizeClasses = new Map<number, number>();
  #measuredAt = 0;

  constructor(options: DescriptorBroadcastOptions) {
    this.#options = options;
  }

  /**
   * Updates the size classes of the shards that this node leads, at most once per `MEASURE_INTERVAL_MS`. Called on each
   * tick. An *established* leader is one that has applied its no-op entry.
   */
  measureSizes(now: number, activeReplicas: Iterable<Replica>): void {
    if (now - this.#measuredAt < MEASURE_INTERVAL_MS) return;
    this.#measuredAt = now;
    for (const replica of activeReplicas) {
      if (replica.isEstablishedLeader)
        this.#sizeClasses.set(
          replica.groupId,
          sizeClassOf(this.#options.stateMachine.keyRange(replica.groupId)?.bytes ?? 0),
        );
    }
  }

  /**
   * Broadcasts the changed descriptors of the replicas that were processed in this event-loop iteration. A follower
   * broadcasts its descriptor just once, when it starts, in case no other node knows the group. Returns whether the
   * local shard map has changed.
   */
  broadcastChanges(processedReplicas: Iterable<Replica>): boolean {
    const { version } = this.#options.shardMap;
    for (const replica of processedReplicas) {
      if (replica.isEstablishedLeader || !this.#lastBroadcast.has(replica.groupId)) this.#broadcastIfChanged(replica);
      else this.#retractLeadership(replica.groupId);
    }
    return version !== this.#options.shardMap.version;
  }

  /**
   * Broadcasts the descriptors of the old and new shards after a split. Any replica may do so. A follower's broadcast
   * names no leader, which the leader's own broadcast adds later.
   */
  onSplit(replicas: readonly Replica[]): void {
    for (const replica of replicas) this.#broadcastIfChanged(replica);
  }

  /** Sends a descriptor to a node whose request has shown that its shard map is stale. */
  sendDescriptor(node: number, groupId: number): void {
    const descriptor = this.#options.shardMap.descriptorForPeers(groupId);
    if (descriptor) this.#options.controlMessages.send(node, { type: 'descriptor', ...descriptor });
  }

  /** Handles another node's broadcast, and corrects it if it wrongly names this node as the leader. */
  onDescriptor(descriptor: ShardDescriptor): void {
    this.#options.shardMap.merge(descriptor);
    this.#retractLeadership(descriptor.group);
  }

  onReplicaRemoved(groupId: number): void {
    this.#lastBroadcast.delete(groupId);
    this.#sizeClasses.delete(groupId);
    this.#retractLeadership(groupId);
  }

  /**
   * Broadcasts that this node has stepped down, if the shard map still names it as the leader. Other nodes may have no
   * other way to find out.
   */
  #retractLeadership(groupId: number): void {
    const descriptor = this.#options.shardMap.descriptorForPeers(groupId);
    if (
      descriptor?.leader !== this.#options.nodeId ||
      descriptor.hasSteppedDown ||
      this.#options.find(groupId)?.raft.role === 'leader'
    )
      return;
    this.#broadcast({ ...descriptor, hasSteppedDown: true });
  }

  #broadcastIfChanged(replica: Replica): void {
    const { raft, confIndex, splits, applier, isEstablishedLeader } = replica;
    // Wait until the configuration is applied, so that the members and the key range are from the same point in the
    // log.
    if (applier.applied < confIndex) return;
    const term = isEstablishedLeader ? raft.term : 0;
    const previous = this.#lastBroadcast.get(replica.groupId);
    const sizeClass = this.#sizeClasses.get(replica.groupId) ?? 0;
    const sameTermAndConf = previous?.term === term && previous.confIndex === confIndex;
    if (sameTermAndConf && previous.splitCount === splits.appliedCount && previous.sizeClass === sizeClass) return;
    this.#lastBroadcast.set(replica.groupId, { term, confIndex, splitCount: splits.appliedCount, sizeClass });
    const descriptor = this.#buildDescriptor(replica, term);
    if (descriptor !== null) this.#broadcast(descriptor);
  }

  #broadcast(descriptor: ShardDescriptor): void {
    const { shardMap, connectedPeers, controlMessages } = this.#options;
    // Nothing is sent if the descriptor adds nothing to the local shard map.
    if (!shardMap.merge(descriptor)) return;
    const merged = shardMap.descriptorForPeers(descriptor.group) ?? descriptor;
    for (const peer of connectedPeers()) controlMessages.send(peer, { type: 'descriptor', ...merged });
  }

  /**
   * Returns null if the replica has no state yet. The result's `system` marks the group that holds cluster metadata
   * instead of user keys, and `origin` describes the split that created the shard.
   */
  #buildDescriptor({ groupId, conf, confIndex, applier }: Replica, term: number): ShardDescriptor | null {
    const range = this.#options.stateMachine.keyRange(groupId);
    if (range === null) return null;
    const { voters, learners } = confStateOf(conf);
    const { verdict } = conf;
    const [start, end] = [toLatin1(range.start), toLatin1(range.end)];
    return {
      ...{ group: groupId, start, end, system: range.system },
      ...{ nodes: voters.map(nodeOf), learners: learners.map(nodeOf), confIndex },
      ...{ leader: term === 0 ? 0 : this.#options.nodeId, term, hasSteppedDown: false },
      ...{ bytes: range.bytes, index: applier.applied, origin: conf.origin },
      ...(verdict && { verdict: { ...verdict, diverged: verdict.diverged.map(nodeOf) } }),
    };
  }
}

/** Maps a size to a logarithmic scale with steps of about 20%, so that small changes cause no broadcast. */
function sizeClassOf(bytes: number): number {
  return Math.round(4 * Math.log2(1 + bytes / MiB));
}
