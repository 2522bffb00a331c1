import { ERRORS, EraftError } from '../base/errors.js';
import type { ClusterView } from '../multiraft/cluster-view.js';
import type { MultiRaftService } from '../multiraft/dependencies.js';
import type { WallClocks } from '../multiraft/peers/wall-clocks.js';
import type { ReplicaHandle, ReplicaListener } from '../multiraft/replica-handle.js';
import type { RequestTags } from '../multiraft/request-tags.js';
import { FRAME } from '../proto/frame.js';
import { decodeForward, PEER_FRAME } from '../proto/peer-frames.js';
import type { ReplicaId } from '../raft/messages.js';
import type { JoinRequest } from '../transport/network.js';
import type { Autopilot } from './admin/autopilot.js';
import type { PlacementHandler } from './admin/placement-handler.js';
import { handleJoinRequest } from './auth/join.js';
import type { UserHandler } from './auth/user-handler.js';
import type { BackupHandler } from './backup/backup-handler.js';
import type { CompactionHandler } from './backup/compaction-handler.js';
import type { CrossShardSnapshotHandler } from './cross-shard-snapshot/handler.js';
import type { SnapshotParticipant } from './cross-shard-snapshot/participant.js';
import type { LocalShards } from './local-shards.js';
import type { ReadSnapshotTracker } from './reads/read-snapshots.js';
import type { Forwarder } from './routing/forwarder.js';
import type { HandshakeHandler } from './routing/handshake.js';
import type { LeaderDispatcher } from './routing/leader-dispatcher.js';
import type { LeaderTracker } from './routing/leader-tracker.js';
import type { PeerRequesters } from './routing/peer-requesters.js';
import type { Router } from './routing/router.js';
import type { AutoSplitter } from './split/splitter.js';
import type { Counters } from './status/metrics.js';
import type { Readiness } from './status/readiness.js';
import type { NodeStatus } from './status/status.js';
import type { StatusCollector } from './status/status-collector.js';

interface RaftEventsDeps {
  readonly cluster: ClusterView;
  readonly tags: RequestTags;
  readonly wallClocks: WallClocks;
  readonly counters: Counters;
  readonly router: Router;
  readonly forwarder: Forwarder;
  readonly dispatcher: LeaderDispatcher;
  readonly leaders: LeaderTracker;
  readonly peerRequesters: PeerRequesters;
  readonly localShards: LocalShards;
  readonly readSnapshots: ReadSnapshotTracker;
  readonly crossShardSnapshots: CrossShardSnapshotHandler;
  readonly snapshotParticipant: SnapshotParticipant;
  readonly splitter: AutoSplitter;
  readonly handshakes: HandshakeHandler;
  readonly users: UserHandler;
  readonly backups: BackupHandler;
  readonly compactions: CompactionHandler;
  readonly placement: PlacementHandler;
  readonly autopilot: Autopilot;
  readonly statusCollector: StatusCollector;
  readonly readiness: Readiness;
  readonly onRoleChange: (role: NodeStatus['role'], term: number) => void;
  readonly onFailed: (error: EraftError) => void;
}

/** Passes the events of the Raft layer (turns, ticks, role changes, peer messages) to the service's parts, in order. */
export class RaftEvents implements MultiRaftService {
  readonly #deps: RaftEventsDeps;

  constructor(deps: RaftEventsDeps) {
    this.#deps = deps;
  }

  /**
   * Fails all pending and future requests with the error that `makeError` returns. `inDoubt` is true for a request that
   * may have been applied.
   */
  close(makeError: (inDoubt: boolean) => EraftError): void {
    const { router, crossShardSnapshots, statusCollector, localShards, tags } = this.#deps;
    if (router.isClosed) return;
    router.close(makeError);
    crossShardSnapshots.close(makeError(/* inDoubt */ false));
    statusCollector.onStorageClosed();
    // Fail the requests that the shards hold before all others. Only a shard knows which of its writes were never
    // proposed, and so are not in doubt.
    for (const shard of localShards.byGroup.values()) shard.failAll(makeError);
    router.failAll(makeError);
    const { code, message } = makeError(/* inDoubt */ false);
    // `tags` holds the callbacks that still wait for the storage engine. They receive the error's numeric code.
    tags.failAll(ERRORS[code].wire, message);
  }

  onReplicaAdded(replica: ReplicaHandle): ReplicaListener {
    return this.#deps.localShards.add(replica);
  }

  onReplicaRemoved({ groupId }: ReplicaHandle): void {
    this.#deps.localShards.remove(groupId);
  }

  /** Called at the start of each event-loop turn, before the replicas process their Raft `Ready`. */
  beforeTurn(): void {
    const { placement, localShards } = this.#deps;
    placement.beforeTurn();
    localShards.beforeTurn();
  }

  /**
   * Responds to the requests whose entries have been applied. Returns true if a request still waits for entries that
   * are committed but not applied. The replica has then been asked to apply them immediately.
   */
  afterApply(): boolean {
    const { handshakes, snapshotParticipant, localShards } = this.#deps;
    handshakes.sweep();
    const applyRequested = snapshotParticipant.afterApply();
    return localShards.afterApply() || applyRequested || handshakes.applyNowIfNotFormed();
  }

  onRoleChange(replica: ReplicaHandle): void {
    const { localShards, leaders, cluster, placement, onRoleChange, statusCollector, readSnapshots, dispatcher } =
      this.#deps;
    const shard = localShards.byGroup.get(replica.groupId);
    if (shard === undefined) return;
    shard.onRoleChange();
    leaders.refreshHints(shard.replica);
    if (replica === cluster.metaReplica) {
      if (replica.role !== 'leader') placement.failAll(() => leaders.metaGroupHints.notLeaderError());
      onRoleChange(statusCollector.role, replica.term);
    }
    // Peers that forward a scan will request its next pages from the new leader, so release the RocksDB snapshots that
    // this node pinned for those scans.
    if (replica.role !== 'leader') readSnapshots.closeForwarded(replica.groupId);
    dispatcher.release(replica);
  }

  onTick(now: number): void {
    const { backups, crossShardSnapshots, compactions, router, leaders, readiness, forwarder, handshakes } = this.#deps;
    const { readSnapshots, dispatcher, placement, autopilot, splitter, users, wallClocks, localShards } = this.#deps;
    backups.sweep(now);
    crossShardSnapshots.tick(now);
    compactions.sweep(now);
    router.tick(now);
    leaders.tick();
    readiness.tick();
    forwarder.tick();
    handshakes.sweep();
    readSnapshots.sweep();
    dispatcher.tick();
    placement.tick(now);
    autopilot.tick(now);
    splitter.tick(now);
    users.tick(now);
    if (wallClocks.hasJumped) for (const { expiry } of localShards.byGroup.values()) expiry.onWallClockJump();
    localShards.tick();
  }

  /**
   * Handles a request that `peer` has forwarded to this node, or its response to a request that this node forwarded.
   * `kind` is a `PEER_FRAME` that tells which. `head` is the forwarding header, and `frame` the client's request or
   * response.
   */
  onForward(peer: ReplicaId, kind: number, head: Uint8Array, frame: Uint8Array): void {
    const { forwarder, counters, peerRequesters, router } = this.#deps;
    if (kind === PEER_FRAME.forwardReply) {
      forwarder.onResponse(peer, head, frame);
      return;
    }
    const { requestId: forwardId, deadlineMs, relayTo } = decodeForward(head);
    if (frame[0] !== FRAME.status) counters.forwardsReceived++;
    const requester = peerRequesters.create(peer, forwardId);
    if (relayTo === undefined) router.handleForwarded(frame, requester, deadlineMs);
    else router.relay(frame, requester, relayTo, deadlineMs);
  }

  /** Handles a new node's request to be added to the cluster. */
  onJoinRequest(frame: Uint8Array, connection: JoinRequest): void {
    const { users, router } = this.#deps;
    handleJoinRequest(
      { access: users.access, handle: (request, requester) => router.handle(request, requester) },
      frame,
      connection,
    );
  }

  /** Called when the connection to peer `id` is established or lost. */
  onConnected(id: ReplicaId, connected: boolean): void {
    const { forwarder, peerRequesters, localShards, leaders, dispatcher } = this.#deps;
    if (!connected) {
      forwarder.onDisconnected(id);
      peerRequesters.onDisconnected(id);
    }
    for (const shard of localShards.byGroup.values()) {
      leaders.refreshHints(shard.replica);
      if (connected && id === shard.leaderHints.leader.id) dispatcher.release(shard.replica);
    }
  }

  onFailed(error: EraftError): void {
    const { statusCollector, onFailed } = this.#deps;
    const message = error.message;
    const makeError = (inDoubt: boolean) =>
      new EraftError('ERAFT_FAILED', message, { cause: error, outcome: inDoubt ? 'unknown' : 'not-applied' });
    statusCollector.onFailed();
    this.close(makeError);
    onFailed(error);
  }
}
