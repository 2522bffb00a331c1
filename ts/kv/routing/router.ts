import { EraftError } from '../../base/errors.js';
import { LIMITS } from '../../base/limits.js';
import type { MultiRaft } from '../../multiraft/multi-raft.js';
import { decodeBackupRequest, decodeCompactRequest, encodeCompactReply } from '../../proto/backup-frames.js';
import { decodeChangeRequest } from '../../proto/change-frames.js';
import { encodeError, encodeStatusReply } from '../../proto/connection-frames.js';
import { decodeConsistencyRequest, encodeConsistencyReply } from '../../proto/consistency.js';
import { decodeCrossShardSnapshotRequest } from '../../proto/cross-shard-snapshot.js';
import { FRAME, type FrameHeader, frameBody, readFrameHeader, readRequestId } from '../../proto/frame.js';
import { decodeMembersRequest } from '../../proto/members.js';
import { decodePlacementRequest } from '../../proto/placement.js';
import { decodeReadSummary } from '../../proto/read-batch.js';
import { decodeScanRequest } from '../../proto/scan-frames.js';
import { encodeShardMap } from '../../proto/shard-map.js';
import { malformed } from '../../proto/table-reader.js';
import { decodeBatchKind } from '../../proto/txn.js';
import type { ReplicaId } from '../../raft/messages.js';
import type { MembershipHandler } from '../admin/membership-handler.js';
import type { PlacementHandler } from '../admin/placement-handler.js';
import type { UserHandler } from '../auth/user-handler.js';
import type { BackupHandler } from '../backup/backup-handler.js';
import type { CompactionHandler } from '../backup/compaction-handler.js';
import type { CrossShardSnapshotHandler } from '../cross-shard-snapshot/handler.js';
import { type DeadlineWheel, PendingRequest } from '../pending-request.js';
import { ScanHandler, type ScanHandlerDeps } from '../reads/scan-handler.js';
import { DISCARD_RESPONSE, type Requester } from '../requester.js';
import { asEraftError } from '../responses.js';
import type { Shard } from '../shard.js';
import type { StatusCollector } from '../status/status-collector.js';
import { CancellableWatches } from '../watch/cancellable-watches.js';
import type { HandshakeHandler } from './handshake.js';
import { LeaderDispatcher } from './leader-dispatcher.js';
import { isCutOffFromLeader, type RemoteShardRouter } from './remote-shards.js';
import { rejectIfStaleRoute } from './stale-route.js';

/** The handlers to which the router dispatches frames. */
export interface RouterDeps extends ScanHandlerDeps {
  readonly multiRaft: MultiRaft;
  readonly handshakes: HandshakeHandler;
  readonly remoteShards: RemoteShardRouter;
  readonly deadlines: DeadlineWheel;
  readonly statusCollector: StatusCollector;
  readonly backups: BackupHandler;
  readonly crossShardSnapshots: CrossShardSnapshotHandler;
  readonly compactions: CompactionHandler;
  readonly members: MembershipHandler;
  readonly placement: PlacementHandler;
  readonly users: UserHandler;
}

/**
 * The frame kinds that concern the whole cluster. Whatever group their header names, they go to the meta group, which
 * stores the cluster's metadata and has a replica on every node.
 */
const CLUSTER_FRAME_KINDS: ReadonlySet<number> = new Set([
  ...[FRAME.hello, FRAME.status, FRAME.members, FRAME.shards, FRAME.placement, FRAME.compact, FRAME.users],
]);

/** The frame kinds that any replica may serve from its own data, unless that has diverged. */
const LOCAL_READ_FRAME_KINDS: ReadonlySet<number> = new Set([FRAME.read, FRAME.scan, FRAME.watch]);

/** A frame that is shorter than this has no complete request id. */
const REQUEST_ID_END_OFFSET = 12;
const DEADLINE_MS_DEFAULT = 5_000;
const DEADLINE_MS_MAX = 600_000;

/**
 * Routes each request frame to a local handler, to the leader of its Raft group, or to a queue where it waits for a
 * leader. Every request passes through here: from clients, from forwarding peers, and from this node itself.
 * `pending.isLeaderOnly` means "do not forward". It is set for requests that a peer has sent, and for those of clients
 * that connect to leaders directly (`markDirect`).
 */
export class Router {
  readonly #deps: RouterDeps;
  readonly #leaderDispatcher: LeaderDispatcher;
  readonly #scans: ScanHandler;
  readonly #directRequesters = new WeakSet<Requester>(); // clients that send only to leaders and do not want forwarding
  readonly #watches = new CancellableWatches();
  #makeClosedError: ((inDoubt: boolean) => EraftError) | null = null;

  constructor(deps: RouterDeps) {
    this.#deps = deps;
    this.#leaderDispatcher = new LeaderDispatcher(deps.context, deps.forwarder);
    this.#scans = new ScanHandler(deps, this.#leaderDispatcher, (frame, to) =>
      this.sendToPeer(frame, DISCARD_RESPONSE, to),
    );
  }

  /**
   * Rejects all future requests with the error that `makeError` returns. Its argument `inDoubt` (the request may have
   * been applied) is always false here.
   */
  close(makeError: (inDoubt: boolean) => EraftError): void {
    this.#makeClosedError = makeError;
  }

  /** @throws EraftError if the router is closed. */
  assertOpen(): void {
    if (this.#makeClosedError !== null) throw this.#makeClosedError(/* inDoubt */ false);
  }

  /**
   * Handles a frame from a client.
   *
   * @param isInternal - True if this node itself sent the frame. Only nodes may send the two-phase commit steps of
   *   cross-shard transactions.
   */
  handle(frame: Uint8Array, requester: Requester, isInternal = false): void {
    let header: FrameHeader;
    try {
      if (frame.length > LIMITS.clientFrameBytesMax) {
        const details = { bytes: frame.length, bytesMax: LIMITS.clientFrameBytesMax };
        throw new EraftError(
          'ERAFT_FRAME_TOO_LARGE',
          `the request has ${frame.length} bytes, but the limit is ${details.bytesMax}`,
          details,
        );
      }
      header = readFrameHeader(frame);
      if (header.kind === FRAME.write && !isInternal && decodeBatchKind(frameBody(frame)) === 'txnStep')
        throw malformed('a transaction step, which only nodes may send');
    } catch (error) {
      const requestId = frame.length >= REQUEST_ID_END_OFFSET ? readRequestId(frame) : 0;
      requester.reply(encodeError(asEraftError(error), this.#deps.multiRaft.metaReplica.groupId, requestId));
      return;
    }
    if (header.kind === FRAME.cancelWatch) {
      this.#watches.cancel(requester, header.request);
      return;
    }
    const pending = this.#createPending(requester, header, header.deadlineMs);
    pending.isLeaderOnly = this.#directRequesters.has(requester);
    this.#route(frame, header, pending);
  }

  /**
   * Marks a client that connects to leaders directly. Its requests are rejected instead of forwarded if this node is
   * not the leader.
   */
  markDirect(requester: Requester): void {
    this.#directRequesters.add(requester);
  }

  /** Handles a frame that a peer has forwarded. */
  handleForwarded(frame: Uint8Array, requester: Requester, deadlineMs: number): void {
    const header = readFrameHeader(frame);
    if (header.kind === FRAME.cancelWatch) {
      this.#watches.cancel(requester, header.request);
      return;
    }
    const pending = this.#createPending(requester, header, deadlineMs);
    // The peer expects this node to be the leader. If it is not, the request is normally rejected rather than forwarded
    // again. `LeaderDispatcher` documents the two exceptions.
    pending.isLeaderOnly = true;
    this.#route(frame, header, pending);
  }

  /** Passes a peer's request on to node `to`, which that peer cannot reach, and returns the response. */
  relay(frame: Uint8Array, requester: Requester, to: ReplicaId, deadlineMs: number): void {
    const { forwarder, context } = this.#deps;
    const pending = this.#createPending(requester, readFrameHeader(frame), deadlineMs);
    pending.isLeaderOnly = true;
    // The body is not decoded here, so any administrative request counts as a change whose outcome can be unknown.
    pending.isAdminChange = CLUSTER_FRAME_KINDS.has(pending.kind);
    if (pending.isWatch) this.#watches.add(pending);
    if (forwarder.forward(frame, pending, to)) return;
    const message = `node ${to} is unreachable, also through node ${context.multiRaft.membership.id}`;
    context.reject(pending, new EraftError('ERAFT_UNAVAILABLE', message));
  }

  /** Routes a request again after it has waited on this node. */
  reroute(frame: Uint8Array, pending: PendingRequest): void {
    pending.timeoutReason = null;
    // While it waited, the request counted against the memory limit for waiting requests.
    pending.releaseBudget();
    if (!pending.releaseIfAbandoned()) this.#route(frame, readFrameHeader(frame), pending);
  }

  /** Called when a replica's role or leader has changed. */
  onRoleChange(shard: Shard): void {
    // Peers that forward a scan will request its next pages from the new leader, so release the RocksDB snapshots that
    // this node pinned for those scans.
    if (shard.replica.raft.role !== 'leader') this.#scans.readSnapshots.closeForwarded(shard.replica.groupId);
    this.releaseWaiting(shard);
  }

  /** Retries the queued requests for shards that have no local replica. Called on each tick. */
  retryRemoteRequests(): void {
    this.#deps.remoteShards.retryWaiting((frame, pending) => this.#route(frame, readFrameHeader(frame), pending));
  }

  /**
   * Closes the read snapshots (RocksDB snapshots pinned by scans) that are idle, or whose clients have disconnected.
   */
  sweepReadSnapshots(): void {
    this.#scans.readSnapshots.sweep();
  }

  /** Routes the requests that were waiting for a leader, if the shard now has one. */
  releaseWaiting({ replica, leaderWaitQueue }: Shard): void {
    const { leader, transferee } = replica.raft;
    // Zero means none. `transferee` is the target of a leadership transfer in progress.
    if (leaderWaitQueue.isEmpty || transferee !== 0) return;
    if (leader === 0 && !isCutOffFromLeader(this.#deps.multiRaft, replica)) return;
    leaderWaitQueue.release((frame, pending) => this.#route(frame, readFrameHeader(frame), pending));
  }

  /** Sends a request to a peer. Returns false if the peer is unreachable. */
  sendToPeer(frame: Uint8Array, requester: Requester, to: ReplicaId, deadlineMs = 1_000): boolean {
    const pending = this.#createPending(requester, readFrameHeader(frame), deadlineMs);
    return this.#deps.forwarder.forward(frame, pending, to);
  }

  #createPending(
    requester: Requester,
    { kind, group, request: requestId }: FrameHeader,
    deadlineMs: number,
  ): PendingRequest {
    const timeoutMs = Math.min(deadlineMs === 0 ? DEADLINE_MS_DEFAULT : deadlineMs, DEADLINE_MS_MAX);
    const pending = new PendingRequest(requester, kind, group, requestId, this.#deps.context.clock.now() + timeoutMs);
    this.#deps.deadlines.add(pending);
    return pending;
  }

  #route(frame: Uint8Array, header: FrameHeader, pending: PendingRequest): void {
    try {
      this.assertOpen();
      const { shards, multiRaft, context } = this.#deps;
      // A route is stale if the shard has split since the sender chose it.
      if (rejectIfStaleRoute(context, frame, pending)) return;
      // If this is a read from an open cross-shard snapshot, that snapshot's handler serves it.
      if (this.#deps.crossShardSnapshots.tryHandleRead(frame, pending)) return;
      const metaGroup = multiRaft.metaReplica.groupId;
      const isClusterRequest = CLUSTER_FRAME_KINDS.has(header.kind);
      const shard = shards.get(isClusterRequest ? metaGroup : header.group);
      const isLocal = shard !== undefined && (isClusterRequest || this.#canServe(shard, frame));
      // The dispatcher never handles a request on a diverged replica, so it needs no callback for that.
      if (isLocal && shard.replica.isDiverged && LOCAL_READ_FRAME_KINDS.has(header.kind))
        this.#leaderDispatcher.dispatch(frame, pending, shard, () => undefined);
      else if (header.kind === FRAME.backup) this.#onBackup(frame, pending);
      else if (header.kind === FRAME.watch) this.#onWatch(frame, pending, isLocal ? shard : undefined);
      else if (header.kind === FRAME.crossShardSnapshot)
        this.#onCrossShardSnapshot(frame, pending, isLocal ? shard : undefined);
      else if (!isLocal) this.#routeToRemoteShard(frame, pending);
      else this.#dispatch(frame, pending, shard);
    } catch (error) {
      this.#deps.context.reject(pending, asEraftError(error));
    }
  }

  /**
   * Returns false for a replica that is still waiting for its initial data, or that its leader cannot reach. Stale
   * reads of the meta group always stay on this node: backups and access control use them to examine the local replica.
   */
  #canServe({ replica }: Shard, frame: Uint8Array): boolean {
    const { multiRaft } = this.#deps;
    const isCutOff = isCutOffFromLeader(multiRaft, replica);
    return replica === multiRaft.metaReplica
      ? !isCutOff || isStaleRead(frame)
      : !isCutOff && replica.applier.applied > 0;
  }

  /**
   * Routes a request to a node that has a replica of the group. If the sender expected this node to be the leader, the
   * request is rejected instead, so that the sender refreshes its route.
   */
  #routeToRemoteShard(frame: Uint8Array, pending: PendingRequest): void {
    if (pending.isLeaderOnly) this.#deps.context.rejectNotLeader(pending);
    else this.#deps.remoteShards.route(frame, pending);
  }

  #dispatch(frame: Uint8Array, pending: PendingRequest, shard: Shard): void {
    switch (pending.kind) {
      case FRAME.hello:
        this.#deps.handshakes.handle(frameBody(frame), pending);
        break;
      case FRAME.write:
        // All writes pass through `transactions`, because their keys may be locked by a cross-shard transaction.
        this.#leaderDispatcher.dispatch(frame, pending, shard, () => shard.transactions.handleWrite(frame, pending));
        break;
      case FRAME.read:
        this.#onRead(frame, pending, shard);
        break;
      case FRAME.scan:
        this.#scans.handle(frame, pending, shard);
        break;
      case FRAME.status:
        this.#onStatus(pending);
        break;
      case FRAME.closeReadSnapshot:
        this.#scans.handleCloseSnapshot(frame, pending, shard);
        break;
      case FRAME.members:
        pending.isAdminChange = decodeMembersRequest(frameBody(frame)).type !== 'list';
        this.#leaderDispatcher.dispatch(frame, pending, shard, () => {
          // False means that the handler started a leadership transfer, and the next leader must respond.
          if (!this.#deps.members.handle(frameBody(frame), pending)) shard.leaderWaitQueue.enqueue(frame, pending);
        });
        break;
      case FRAME.shards:
        pending.reply(encodeShardMap(this.#deps.multiRaft.shardMap.map, pending.group, pending.requestId));
        break;
      case FRAME.placement:
        // A 'shards' request only lists the shards.
        pending.isAdminChange = decodePlacementRequest(frameBody(frame)).type !== 'shards';
        this.#leaderDispatcher.dispatch(frame, pending, shard, () =>
          this.#deps.placement.handle(frameBody(frame), pending),
        );
        break;
      case FRAME.compact:
        this.#onCompact(frame, pending);
        break;
      case FRAME.consistency:
        this.#leaderDispatcher.dispatch(frame, pending, shard, () => this.#onConsistency(frame, pending, shard));
        break;
      case FRAME.users:
        this.#deps.users.handle(frameBody(frame), pending);
        break;
      default:
        throw malformed(`frame kind ${pending.kind}`);
    }
  }

  #onRead(frame: Uint8Array, pending: PendingRequest, shard: Shard): void {
    const body = frameBody(frame);
    const readSummary = decodeReadSummary(body);
    // This only installs a hook: if the read below hits a transaction's lock, it waits and is retried.
    shard.transactions.retryIfBlocked(frame, pending);
    // If the snapshot were still open, `#route` would have passed this read to `tryHandleRead`.
    if (readSummary.isFromCrossShardSnapshot)
      throw new EraftError(
        'ERAFT_SNAPSHOT_LOST',
        'the cross-shard snapshot is no longer open on this node. Retry the read',
      );
    if (readSummary.linearizable)
      this.#leaderDispatcher.dispatch(frame, pending, shard, () => shard.reads.addRead(body, readSummary, pending));
    else shard.reads.addRead(body, readSummary, pending);
  }

  /**
   * Routes a request for a cross-shard snapshot, a point-in-time view of several shards. A `probe` request, which
   * checks that a shard is ready to take part, goes to the shard's leader. The other request types are never forwarded:
   * all but `open` and `close` are reserved for nodes, and forwarding would make a client's request appear to come from
   * a node.
   */
  #onCrossShardSnapshot(frame: Uint8Array, pending: PendingRequest, shard: Shard | undefined): void {
    const request = decodeCrossShardSnapshotRequest(frameBody(frame));
    const handleLocally = (): void => this.#deps.crossShardSnapshots.handle(request, pending);
    if (request.type !== 'probe') handleLocally();
    else if (shard === undefined) this.#routeToRemoteShard(frame, pending);
    else this.#leaderDispatcher.dispatch(frame, pending, shard, handleLocally);
  }

  /**
   * Routes a watch. Any replica can serve it, but a follower with a full or stalled disk passes it to the leader. The
   * cluster id is checked first, because a watch that resumes from another cluster may name a group that does not
   * exist.
   */
  #onWatch(frame: Uint8Array, pending: PendingRequest, shard: Shard | undefined): void {
    const request = decodeChangeRequest(frameBody(frame), pending.group);
    const { clusterId } = this.#deps.multiRaft.membership;
    if (clusterId === '') throw new EraftError('ERAFT_UNAVAILABLE', 'the cluster has not formed yet');
    if (request.cluster !== '' && request.cluster !== clusterId)
      throw new EraftError(
        'ERAFT_HISTORY_LOST',
        'the cursor belongs to another cluster, or predates a restore. Start a new watch',
      );
    this.#watches.add(pending);
    if (shard === undefined) this.#routeToRemoteShard(frame, pending);
    else if (shard.changeFeed.isStalled)
      this.#leaderDispatcher.dispatch(frame, pending, shard, () => shard.changeFeed.handle(request, pending));
    else shard.changeFeed.handle(request, pending);
  }

  /**
   * Routes a backup request to the node that is producing the backup, because a client may switch nodes between chunks.
   * Node zero means that any node may start the backup.
   */
  #onBackup(frame: Uint8Array, pending: PendingRequest): void {
    const request = decodeBackupRequest(frameBody(frame));
    const { multiRaft, backups, forwarder } = this.#deps;
    if (request.node === multiRaft.membership.id || request.node === 0) backups.handle(request, pending);
    else if (pending.isLeaderOnly || !forwarder.forward(frame, pending, request.node)) {
      throw new EraftError('ERAFT_UNAVAILABLE', `node ${request.node}, which is producing the backup, is unreachable`);
    }
  }

  /**
   * Starts or polls a compaction job. A peer or a direct client gets only this node's result. Other clients get the
   * results of all nodes.
   */
  #onCompact(frame: Uint8Array, pending: PendingRequest): void {
    const jobId = decodeCompactRequest(frameBody(frame));
    const { compactions } = this.#deps;
    const { group, requestId } = pending;
    if (pending.isLeaderOnly) pending.reply(encodeCompactReply([compactions.pollLocal(jobId)], group, requestId));
    else {
      void compactions
        .pollAllNodes(jobId, this.#peerTimeoutMs(pending))
        .then((results) => pending.reply(encodeCompactReply(results, group, requestId)));
    }
  }

  /** Starts or polls a consistency check, or the rebuild of a replica, on the shard's leader. */
  #onConsistency(frame: Uint8Array, pending: PendingRequest, { replica }: Shard): void {
    const reply = this.#deps.multiRaft.consistencyChecker.poll(replica, decodeConsistencyRequest(frameBody(frame)));
    pending.reply(encodeConsistencyReply(reply, pending.group, pending.requestId));
  }

  /** Returns half of the request's remaining time, so that this node can still respond if a peer times out. */
  #peerTimeoutMs(pending: PendingRequest): number {
    return Math.max(1, (pending.deadline - this.#deps.context.clock.now()) / 2);
  }

  /** A peer or a direct client gets only this node's status. Other clients get the status of all nodes. */
  #onStatus(pending: PendingRequest): void {
    const { group, requestId } = pending;
    const respond = (status: unknown): void =>
      pending.reply(encodeStatusReply(JSON.stringify(status), group, requestId));
    if (pending.isLeaderOnly) respond(this.#deps.statusCollector.detailedStatus());
    else void this.#deps.statusCollector.clusterStatus(this.#peerTimeoutMs(pending)).then(respond);
  }
}

function isStaleRead(frame: Uint8Array): boolean {
  if (frame[0] === FRAME.read) return !decodeReadSummary(frameBody(frame)).linearizable;
  return frame[0] === FRAME.scan && !decodeScanRequest(frameBody(frame)).linearizable;
}
