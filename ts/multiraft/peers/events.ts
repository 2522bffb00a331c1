import { EraftError } from '../../base/errors.js';
import { type ControlMessage, decodeControlMessages } from '../../proto/control-messages.js';
import { PEER_FRAME } from '../../proto/peer-frames.js';
import type { PeerHello } from '../../proto/peer-hello.js';
import { decodeSnapshotFrame } from '../../proto/snapshot-frames.js';
import type { JoinRequest, NetworkHandler } from '../../transport/network.js';
import type { PeerError, Refusal } from '../../transport/peer-error.js';
import type { MultiRaftService } from '../dependencies.js';
import type { Admission } from '../membership/admission.js';
import type { MultiRaft } from '../multi-raft.js';
import type { NodeContext, Replica } from '../replica.js';
import type { Scheduler } from '../scheduler.js';
import type { QuiesceMessage } from '../shards/quiescence.js';
import { Inbox } from './inbox.js';

export interface PeerEventsOptions<Waiter> extends NodeContext<Waiter> {
  readonly admission: Admission;
  /** This node's replica of the meta group, the Raft group of which every node is a member. */
  readonly metaReplica: Replica<Waiter>;
  readonly scheduler: Scheduler<Waiter>;
  readonly service: MultiRaftService<Waiter>;
}

/**
 * Implements the network's callbacks for `MultiRaft`: routes handshake messages (hellos), connection changes and frames
 * to the components that handle them.
 */
export class PeerEvents<Waiter> implements NetworkHandler {
  readonly multiRaft: MultiRaft<Waiter>;
  readonly #options: PeerEventsOptions<Waiter>;
  readonly #inbox: Inbox<Waiter>;

  constructor(multiRaft: MultiRaft<Waiter>, options: PeerEventsOptions<Waiter>) {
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
        if (replica === metaReplica) admission.repair.onMessage(message);
        quiescence.onMessage(replica, message);
        scheduleQuietly(replica);
      },
      fail,
    });
  }

  hello(to: number): PeerHello {
    return this.#options.admission.hello(to);
  }

  validateHello(hello: PeerHello, dialled: number | null): Refusal | null {
    const reason = this.#options.metaReplica.checkTerm(hello.term);
    if (reason === null) return this.#options.admission.validateHello(hello, dialled);
    return { code: 'ERAFT_BAD_REQUEST', subjectNode: 0, reason, publicReason: reason };
  }

  onHello(hello: PeerHello): void {
    const { admission, scheduler, fail } = this.#options;
    try {
      admission.onHello(hello);
      if (hello.isLogDamaged) for (const replica of scheduler.all) replica.onPeerLostLog(hello.node);
    } catch (error) {
      fail(error);
    }
    scheduler.partitionDetector.flapDetector.onHello(hello.node, hello.incarnation);
    scheduler.scheduleAll();
  }

  onConnected(node: number, connected: boolean): void {
    const { nodeId: localNodeId, admission, scheduler, service, logger } = this.#options;
    logger.info(connected ? 'peer connected' : 'peer disconnected', { node: localNodeId, peer: node });
    // Must come first: a replica forgets its leader when it is notified of the disconnection.
    scheduler.quiescence.onConnectionChange(node);
    if (connected) {
      this.#options.laggingFollowers.recount(scheduler.quiescence.activeReplicas);
      scheduler.shardMap.onNodeReachable(node);
      scheduler.antiEntropy.onConnected(node);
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

  onListenStatus(problem: string): void {
    this.#options.admission.onListenStatus(problem);
  }

  onJoinRequest(frame: Uint8Array, request: JoinRequest): void {
    this.#options.service.onJoinRequest(frame, request);
    this.multiRaft.requestTurn();
  }

  /** `from` is the sender's node id, `head` is the encoded message, and `tail` is the payload that follows it. */
  onFrame(from: number, kind: number, head: Uint8Array, tail: Uint8Array): void {
    const { service, scheduler, fail } = this.#options;
    if (this.multiRaft.isStopped) return;
    scheduler.quiescence.markAlive(from);
    try {
      if (kind === PEER_FRAME.raft) this.#inbox.onFrame(from, head, tail);
      else if (kind === PEER_FRAME.controlMessages) this.#onControlMessages(from, head);
      else if (kind >= PEER_FRAME.snapshotOffer) this.#onSnapshotFrame(from, kind, head, tail);
      else service.onForward(from, kind, head, tail);
    } catch (error) {
      // The local storage engine has failed since the last turn. That is no reason to close the peer's connection.
      if (!EraftError.is(error) || error.code !== 'ERAFT_FAILED') throw error;
      fail(error);
    }
    this.multiRaft.requestTurn();
  }

  /** Dispatches the messages about groups that are not part of the Raft protocol (ts/proto/control-messages.ts). */
  #onControlMessages(from: number, head: Uint8Array): void {
    const { isParticipating } = this.#options.admission;
    const { lifecycle, descriptorBroadcast, antiEntropy, partitionDetector } = this.#options.scheduler;
    for (const message of decodeControlMessages(head)) {
      // A node that is repairing its log does not participate in Raft, but still routes client requests. It therefore
      // needs the shard descriptors (key ranges, members and leaders).
      if (message.type === 'descriptor') descriptorBroadcast.onDescriptor(message);
      else if (message.type === 'digest') antiEntropy.onDigest(from, message.sums);
      else if (message.type === 'unreachableCount' || message.type === 'reconnect')
        partitionDetector.onControlMessage(from, message, this.#options.clock.now());
      else if (!isParticipating) continue;
      else if (message.type === 'quiesce' || message.type === 'quiesced' || message.type === 'unquiesce')
        this.#onQuiesceMessage(from, message);
      else if (message.type === 'split' || message.type === 'place' || message.type === 'transferLeadership')
        this.#onPlacementCommand(from, message);
      else lifecycle.onControlMessage(from, message);
      if (message.type === 'replicaLost') this.#onPlacementCommand(from, message);
    }
  }

  /** Executes a command to split or move a shard. If the sender's shard map is stale, replies with the descriptor. */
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
    this.#options.enqueue(replica);
  }
}
