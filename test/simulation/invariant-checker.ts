// Dispatches the events of a simulator run to the invariants (invariants/), and records the first violation. Each Raft
// group has its own GroupChecker; *cluster invariants* span all groups. The cluster starts with only the meta group,
// and each split adds a group. A node's `tracker` holds the simulator's view of its replicas.
import { META_GROUP } from '../../ts/proto/frame.js';
import {
  decodeRaftFrame,
  type IncomingMessage,
  KIND_OFFSET,
  PEER_FRAME,
  PEER_PREFIX_BYTES,
} from '../../ts/proto/peer-frames.js';
import { decodeReadRounds, type GroupReadRound } from '../../ts/proto/read-round-frames.js';
import { heartbeatOf } from '../../ts/raft/index.js';
import type { SplitChild } from '../../ts/storage/index.js';
import { isRaftFrame } from '../../ts/transport/memory-network.js';
import type { EntryHeader, RecoveredLog, WalSubmission } from './disk-image.js';
import { GroupChecker, type Invariant, withHook } from './group-checker.js';
import { CLUSTER_INVARIANTS } from './invariants/index.js';
import type { LogLossReport, SimulatedNode } from './node.js';
import type { ReplicaObserver, SplitOrigin } from './replica-tracker.js';
import { ALL_KEYS } from './shard-range.js';
import type { TrackedReplica } from './tracked-replica.js';

/** A violated invariant. The message starts with the invariant's name. */
export class Violation extends Error {
  readonly invariant: string;

  constructor(invariant: string, message: string) {
    super(`${invariant}: ${message}`);
    this.invariant = invariant;
  }
}

export class InvariantChecker implements ReplicaObserver {
  /** The first violation, or null if there was none. */
  violation: Violation | null = null;
  /** Called for each active node after its invariants were checked. */
  onChecked: ((node: SimulatedNode) => void) | null = null;
  readonly #metaGroup: GroupChecker;
  readonly #groups = new Map<number, GroupChecker>();
  readonly #clusterInvariants: readonly Invariant[];
  /** The cluster invariants that implement `afterEvent`. */
  readonly #afterEventInvariants: ReturnType<typeof withHook<'afterEvent'>>;
  /** The nodes that ran since the last check, without duplicates. There is nearly always only one. */
  readonly #activeNodes: SimulatedNode[] = [];
  readonly #deepCheckEvery: number;
  #checkCount = 0;

  /** @param deepCheckEvery - One in this many node checks includes the expensive *deep checks*, which read the storage. */
  constructor(deepCheckEvery = 64) {
    this.#deepCheckEvery = deepCheckEvery;
    this.#clusterInvariants = CLUSTER_INVARIANTS.map((createInvariant) => createInvariant(this));
    this.#afterEventInvariants = withHook(this.#clusterInvariants, 'afterEvent');
    this.#metaGroup = this.#addGroup(META_GROUP, { origin: null, range: ALL_KEYS, committed: [] });
  }

  #addGroup(group: number, initialState: ConstructorParameters<typeof GroupChecker>[1]): GroupChecker {
    const groupChecker = new GroupChecker(group, initialState, (invariant, message) => this.fail(invariant, message));
    this.#groups.set(group, groupChecker);
    return groupChecker;
  }

  fail(invariant: string, message: string): void {
    this.violation ??= new Violation(invariant, message);
  }

  /** Registers the nodes' replicas of the meta group. A node may be registered before it has joined the cluster. */
  addNodes(...nodes: readonly SimulatedNode[]): void {
    for (const { tracker } of nodes) this.#metaGroup.replicas.push(tracker.meta);
  }

  /** The checkers of all groups, each with its committed log. */
  get groups(): readonly GroupChecker[] {
    return [...this.#groups.values()];
  }

  /**
   * Returns the group that owns the key, by following the splits down from the meta group. If a split child has no
   * replica yet, returns its parent.
   */
  groupOf(key: string): number {
    const hexKey = Buffer.from(key).toString('hex');
    let groupChecker: GroupChecker | undefined = this.#metaGroup;
    let group = 0;
    for (; groupChecker !== undefined; groupChecker = this.#groups.get(groupChecker.childWithKey(hexKey)))
      group = groupChecker.group;
    return group;
  }

  /** Notes that the node's process has run, so that the next `check` includes it. */
  onActivity(node: SimulatedNode): void {
    if (!this.#activeNodes.includes(node)) this.#activeNodes.push(node);
  }

  onStarted(node: SimulatedNode): void {
    for (const invariant of this.#clusterInvariants) invariant.onStarted?.(node);
  }

  onLogLost(node: SimulatedNode, report: LogLossReport): void {
    for (const invariant of this.#clusterInvariants) invariant.onLogLost?.(node, report);
  }

  // ---- ReplicaObserver

  onReplicaCreated(replica: TrackedReplica, origin: SplitOrigin | null): void {
    const groupChecker = this.#groups.get(replica.group) ?? this.#addSplitChild(replica, origin);
    groupChecker.onReplicaCreated(replica);
  }

  /** Called when a node has applied a split. `replica` is that node's replica of the child. */
  onSplit(replica: TrackedReplica, child: SplitChild): void {
    for (const invariant of this.#clusterInvariants) invariant.onSplit?.(replica, child);
    this.#groups.get(child.parent)?.deepCheck(replica.node.tracker.find(child.parent) ?? replica);
    this.#groups.get(child.group)?.deepCheck(replica);
  }

  /** Creates the checker of a split child, whose committed log starts as the parent's log up to the split. */
  #addSplitChild({ group, node }: TrackedReplica, origin: SplitOrigin | null): GroupChecker {
    const parent = this.#groups.get(origin?.parent ?? 0);
    const committed = parent?.committed.slice(0, origin?.index) ?? [];
    const range = parent?.rangeOfChild(group) ?? ALL_KEYS;
    if (origin === null || committed.length < origin.index || committed.at(-1)?.term !== origin.term)
      this.fail(
        'SplitDeterministic',
        `node ${node.id} has a replica of group ${group}, which no committed split created`,
      );
    const child = this.#addGroup(group, { origin, range, committed });
    child.mayInheritDispute = parent?.mayBeDisputed === true;
    return child;
  }

  onRecovered(replica: TrackedReplica, recovered: RecoveredLog | null): void {
    this.#groups.get(replica.group)?.onRecovered(replica, recovered);
  }

  /**
   * Returns the entries that a snapshot at this index and term covers. They come from any replica's disk that holds
   * them, or held them before it lost data.
   */
  entriesUpTo(group: number, index: number, term: number): readonly EntryHeader[] {
    // `image` models the replica's disk, and `lostImage` the disk before a wipe or a rollback.
    for (const { image, lostImage } of this.#groups.get(group)?.replicas ?? []) {
      for (const candidate of [image, lostImage])
        if (candidate?.log[index - 1]?.term === term) return candidate.log.slice(0, index);
    }
    this.fail(
      'StateMachineSafety',
      `a replica of group ${group} starts after entry ${index} of term ${term}, which no replica has written`,
    );
    return [];
  }

  onSubmit(replica: TrackedReplica, submission: WalSubmission): void {
    this.#groups.get(replica.group)?.onSubmit(replica, submission);
    for (const invariant of this.#clusterInvariants) invariant.onSubmit?.(replica, submission);
  }

  // ---- Client and peer traffic

  onRequest(connection: object, frame: Uint8Array): void {
    for (const invariant of this.#clusterInvariants) invariant.onRequest?.(connection, frame);
  }

  onResponse(connection: object, frame: Uint8Array): void {
    for (const invariant of this.#clusterInvariants) invariant.onResponse?.(connection, frame);
  }

  /** `batch` identifies a client's batch of commands, as `group/session/sequence number`. */
  onBatchApplied(batch: string): void {
    for (const invariant of this.#clusterInvariants) invariant.onBatchApplied?.(batch);
  }

  /** Called when a node sends a frame to a peer. */
  onSend(from: SimulatedNode, frame: Uint8Array): void {
    if (!isRaftFrame(frame)) return;
    for (const { group, message } of decodeRaftMessages(frame)) {
      const replica = from.tracker.find(group);
      if (replica !== undefined) this.#groups.get(group)?.onSend(replica, message);
      else
        this.fail(
          'RemovalIsPermanent',
          `${message.type} is sent as replica ${message.from} by a node that has no replica of group ${group}`,
        );
    }
  }

  // ---- Checks

  /** Checks the nodes that ran since the last call. Called after every event. Throws the first Violation. */
  check(): void {
    if (this.#activeNodes.length > 0) {
      for (const node of this.#activeNodes) {
        this.#checkNode(node);
        this.onChecked?.(node);
      }
      this.#activeNodes.length = 0;
    }
    if (this.violation !== null) throw this.violation;
  }

  /** Runs the expensive checks on these nodes now. Throws the first Violation. */
  runDeepChecks(nodes: readonly SimulatedNode[]): void {
    for (const node of nodes) this.#deepCheckNode(node);
    if (this.violation !== null) throw this.violation;
  }

  #checkNode(node: SimulatedNode): void {
    if (node.multiRaft === null || node.kvNode === null) return;
    for (const replica of node.tracker.all) {
      if (replica.raft === null) continue;
      this.#groups.get(replica.group)?.afterEvent(replica);
      for (const invariant of this.#afterEventInvariants) invariant.afterEvent(replica);
    }
    if (++this.#checkCount % this.#deepCheckEvery === 0) this.#deepCheckNode(node);
  }

  /**
   * Runs the expensive checks on a node, unless it is down or has failed. Polling the storage first reveals a new
   * failure, and brings the model of the disk (DiskImage) up to date with completed writes.
   */
  #deepCheckNode(node: SimulatedNode): void {
    if (node.failure !== null || node.storage === null || node.storage.poll().hasFailed) return;
    for (const replica of node.tracker.all) {
      if (replica.isRemoved) continue;
      this.#groups.get(replica.group)?.deepCheck(replica);
      for (const invariant of this.#clusterInvariants) invariant.deepCheck?.(replica);
    }
  }
}

/**
 * Decodes a peer frame, which consists of a prefix, a header with the messages, and a tail with their log entries. A
 * read round and its reply claim as much as a heartbeat and its reply do, so they are returned as those.
 */
export function decodeRaftMessages(frame: Uint8Array): readonly IncomingMessage[] {
  if (frame[KIND_OFFSET] === PEER_FRAME.readRounds)
    return decodeReadRounds(frame.subarray(PEER_PREFIX_BYTES)).map(asHeartbeat);
  const view = new DataView(frame.buffer, frame.byteOffset);
  // The prefix has the header's length at offset 4.
  const headerLength = view.getUint32(4, true);
  const headerEnd = PEER_PREFIX_BYTES + headerLength;
  return decodeRaftFrame(frame.subarray(PEER_PREFIX_BYTES, headerEnd), /* tailLength */ frame.length - headerEnd);
}

function asHeartbeat({ group, message: round }: GroupReadRound): IncomingMessage {
  const { from, to, term, session } = round;
  const reply = { type: 'heartbeatReply', from, to, term, session, index: 0, health: 'healthy' } as const;
  return { group, message: round.type === 'readRound' ? heartbeatOf(round) : reply, entries: [], start: 0, end: 0 };
}
