import { EraftError } from '../../base/errors.js';
import { type ControlMessage, decodeControlMessages } from '../../proto/control-messages.js';
import { PEER_FRAME } from '../../proto/peer-frames.js';
import type { PeerHello } from '../../proto/peer-hello.js';
import { decodeSnapshotFrame } from '../../proto/snapshot-frames.js';
import type { JoinRequest, NetworkHandler } from '../../transport/network.js';
import type { PeerError, Refusal } from '../../transport/peer-error.js';
import type { MultiRaftService } from '../dependencies.js';
import type { Admission } from '../membership/admission.js';
import { hasLostPosition } from '../membership/durable-position.js';
import type { MultiRaft } from '../multi-raft.js';
import type { NodeContext, Replica } from '../replica.js';
import type { Scheduler } from '../scheduler.js';
import type { QuiesceMessage } from '../shards/quiescence.js';
import { Inbox } from './inbox.js';

export interface PeerEventsOptions extends NodeContext {
  /** Checks the identities of this node and its peers, and decides whether this node may participate in Raft. */
  readonly admission: Admission;
  /** This node's replica of the meta group, the Raft group that stores cluster metadata and includes every node. */
  readonly metaReplica: Replica;
  /** Holds the local replicas, and the components that create, remove and quiesce (suspend when idle) them. */
  readonly scheduler: Scheduler;
  /** The layer above Raft, which handles forwarded client requests and join requests. */
  readonly service: MultiRaftService;
}

/**
 * Implements the network's callbacks for `MultiRaft`: routes handshake messages (hellos), connection changes and frames
 * to the components that handle them.
 */
export class PeerEvents implements NetworkHandler {
  readonly multiRaft: MultiRaft;
  readonly #options: PeerEventsOptions;
  readonly #inbox: Inbox;

  constructor(multiRaft: MultiRaft, options: PeerEventsOptions) {
    this.multiRaft = multiRaft;
    this.#options = options;
    const { nodeId, scheduler, metaReplica, admission, scheduleQuietly, fail } = options;
    const { lifecycle, quiescence } = scheduler;
    this.#inbox = new Inbox({
      nodeId,
      find: (groupId) => scheduler.find(groupId),
      onUnknownReplica: (from, groupId, message) => lifecycle.onUnknownReplica(from, groupId, message),
      acceptsSender: (replica, message) => lifecycle.acceptsSender(replica, message),
      isParticipating: () => admission.isParticipating,
      onMessage: (replica, message) => {
        // A node that is repairing its log tracks the leader's commit index, to learn when it has caught up.
        if (replica === metaReplica) admission.repair.onMessage(message);
        quiescence.onMessage(replica, message);
        // Schedules the replica for processing, without waking it if it is quiescent.
        scheduleQuietly(replica);
      },
      fail,
    });
  }

  hello(to: number): PeerHello {
    const { admission, scheduler } = this.#options;
    return { ...admission.hello(to), knownDurablePosition: scheduler.links.durablePositionOf(to) };
  }

  /**
   * Returns null to accept a peer. `dialled` is the id of the node that this node dialled, or null if the peer dialled.
   */
  validateHello(hello: PeerHello, dialled: number | null): Refusal | null {
    const reason = this.#options.metaReplica.checkTerm(hello.term);
    if (reason === null) return this.#options.admission.validateHello(hello, dialled);
    // The peer's term is implausibly high. A `subjectNode` of zero means that no node's data directory is at fault.
    return { code: 'ERAFT_BAD_REQUEST', subjectNode: 0, reason, publicReason: reason };
  }

  onHello(hello: PeerHello): void {
    const { admission, scheduler, fail } = this.#options;
    try {
      admission.onHello(hello);
      const position = hello.knownDurablePosition;
      if (position !== undefined && hasLostPosition(scheduler.find(position.group), position))
        admission.onPositionLost(hello.node, position);
      if (hello.isLogDamaged) for (const replica of scheduler.all) replica.onPeerLostLog(hello.node);
    } catch (error) {
      fail(error);
    }
    // The flap detector finds links that keep reconnecting. The incarnation, an id that changes with each process
    // start, lets it tell such a link from a restart.
    scheduler.partitionDetector.flapDetector.onHello(hello.node, hello.incarnation, this.#options.clock.now());
    scheduler.scheduleAll();
  }

  onConnected(node: number, connected: boolean): void {
    const { nodeId: localNodeId, admission, scheduler, service, logger } = this.#options;
    logger.info(connected ? 'peer connected' : 'peer disconnected', { node: localNodeId, peer: node });
    // Wake the quiescent replicas that involve the peer first, while they still know their leader.
    // `replica.onDisconnected` below clears the leader.
    scheduler.quiescence.onConnectionChange(node);
    if (connected) {
      // Count again, per peer, the groups in which that peer's replica lags behind.
      this.#options.laggingFollowers.recount(scheduler.quiescence.activeReplicas);
      scheduler.shardMap.onNodeReachable(node);
      // Compare shard maps with the peer, to receive missed updates.
      scheduler.antiEntropy.onConnected(node);
      this.#options.wallClocks.onConnected(node);
    } else {
      scheduler.shardMap.onNodeUnreachable(node);
      scheduler.partitionDetector.flapDetector.onDisconnected(node, this.#options.clock.now());
      for (const replica of scheduler.all) replica.onDisconnected(node);
    }
    admission.peerTable.onConnected(node, connected);
    service.onConnected(node, connected);
    scheduler.scheduleAll();
  }

  onPeerError(node: number, peerError: PeerError | null): void {
    this.#options.admission.onPeerError(node, peerError);
  }

  /** `problem` is the reason why this node cannot listen for peers, or empty if it can. */
  onListenStatus(problem: string): void {
    this.#options.admission.onListenStatus(problem);
  }

  onJoinRequest(frame: Uint8Array, request: JoinRequest): void {
    this.#options.service.onJoinRequest(frame, request);
    this.multiRaft.requestTurn(); // a turn is one processing pass over the scheduled replicas
  }

  /** `from` is the sender's node id, `head` is the encoded message, and `tail` is the payload that follows it. */
  onFrame(from: number, kind: number, head: Uint8Array, tail: Uint8Array): void {
    const { service, scheduler, fail } = this.#options;
    if (this.multiRaft.isStopped) return;
    scheduler.quiescence.markAlive(from);
    try {
      if (kind === PEER_FRAME.raft) this.#inbox.onFrame(from, head, tail);
      else if (kind === PEER_FRAME.controlMessages) this.#onControlMessages(from, head);
      // The other kinds are snapshot frames (`snapshotOffer` and higher), and forwarded client requests and replies.
      else if (kind >= PEER_FRAME.snapshotOffer) this.#onSnapshotFrame(from, kind, head, tail);
      else service.onForward(from, kind, head, tail);
    } catch (error) {
      // If the local storage engine has failed, stop this node. Other errors are rethrown, which closes the connection.
      if (!EraftError.is(error) || error.code !== 'ERAFT_FAILED') throw error;
      fail(error);
    }
    this.multiRaft.requestTurn();
  }

  /** Dispatches control messages, which concern a group but are not Raft messages (ts/proto/control-messages.ts). */
  #onControlMessages(from: number, head: Uint8Array): void {
    const { isParticipating } = this.#options.admission;
    const { lifecycle, descriptorBroadcast, antiEntropy, partitionDetector, links } = this.#options.scheduler;
    for (const message of decodeControlMessages(head)) {
      // The cases before the `isParticipating` check also apply while this node does not participate in Raft, for
      // example during log repair. The node still routes client requests then, and so needs the shard descriptors (key
      // ranges, members and leaders). A digest is a summary of the sender's descriptors, from which missed updates are
      // detected.
      if (message.type === 'descriptor') descriptorBroadcast.onDescriptor(message);
      else if (message.type === 'digest') antiEntropy.onDigest(from, message.sums);
      else if (message.type === 'readClock' || message.type === 'clock')
        this.#options.wallClocks.onMessage(from, message);
      else if (message.type === 'unreachableCount' || message.type === 'reconnect')
        partitionDetector.onControlMessage(from, message, this.#options.clock.now());
      else if (message.type === 'ping' || message.type === 'pong')
        links.onControlMessage(from, message, this.#options.clock.now());
      else if (!isParticipating) continue;
      else if (message.type === 'replicaTask' || message.type === 'replicaTaskReport')
        this.#options.scheduler.consistencyChecker.onControlMessage(from, message);
      else if (message.type === 'quiesce' || message.type === 'quiesced' || message.type === 'unquiesce')
        this.#onQuiesceMessage(from, message);
      else if (message.type === 'split' || message.type === 'place' || message.type === 'transferLeadership')
        this.#onPlacementCommand(from, message);
      else lifecycle.onControlMessage(from, message);
      // `replicaLost` (a replica has lost its data) was passed to `lifecycle` above. It is also a placement command,
      // which makes the shard's leader remove that replica.
      if (message.type === 'replicaLost') this.#onPlacementCommand(from, message);
    }
  }

  /**
   * Executes a command that splits a shard, or changes its members or its leader. If the command was based on outdated
   * information, replies with the shard's current descriptor.
   */
  #onPlacementCommand(from: number, message: ControlMessage): void {
    const { scheduler } = this.#options;
    if (!scheduler.placementCommands.handle(message)) scheduler.descriptorBroadcast.sendDescriptor(from, message.group);
  }

  #onQuiesceMessage(from: number, message: QuiesceMessage): void {
    const { scheduler } = this.#options;
    const replica = scheduler.find(message.group);
    if (replica !== undefined) scheduler.quiescence.onControlMessage(from, message, replica);
  }

  #onSnapshotFrame(from: number, kind: number, head: Uint8Array, tail: Uint8Array): void {
    const frame = decodeSnapshotFrame(kind, head);
    const { scheduler } = this.#options;
    const replica = scheduler.find(frame.group);
    if (replica === undefined || !this.#options.admission.isParticipating) return;
    replica.snapshots.onFrame(from, frame, tail);
    scheduler.quiescence.unquiesce(replica);
    // Process the replica in the turn that `onFrame` requests.
    this.#options.enqueue(replica);
  }
}
