import { withErrorHandler } from '../base/clock.js';
import { ERRORS, EraftError } from '../base/errors.js';
import type { RaftDriver } from '../host/raft-driver.js';
import type { ReplicaListener } from '../host/replica-listener.js';
import type { MultiRaft, MultiRaftService } from '../host/multi-raft.js';
import { FEATURE, type Hello } from '../proto/connection-frames.js';
import { FRAME } from '../proto/frame.js';
import { decodeForward, PEER_FRAME } from '../proto/peer-frames.js';
import type { ReplicaId } from '../raft/messages.js';
import type { JoinRequest } from '../transport/network.js';
import { handleJoinRequest } from './access/join.js';
import { UserHandler } from './access/user-handler.js';
import { MembershipHandler } from './admin/membership-handler.js';
import { PlacementHandler } from './admin/placement-handler.js';
import { BackupHandler } from './backups/backup-handler.js';
import { BackupSource } from './backups/backup-source.js';
import { CompactionHandler } from './backups/compaction-handler.js';
import { SnapshotHandler } from './backups/snapshot-handler.js';
import type { KvContext } from './context.js';
import { CrossShardSnapshotHandler } from './cuts/handler.js';
import { clusterKindOf } from './bootstrap-id.js';
import { LocalShards } from './local-shards.js';
import { DeadlineWheel, type PendingRequest } from './pending-request.js';
import { CachedReads } from './reads/cached-reads.js';
import { RemoteShardRouter } from './routing/remote-shards.js';
import { Forwarder } from './routing/forwarder.js';
import { HandshakeHandler } from './routing/handshake.js';
import { LeaderTracker } from './routing/leader-tracker.js';
import { explainNoLeader, explainNoRemoteLeader } from './routing/no-leader.js';
import { PeerRequesters } from './routing/peer-requesters.js';
import { Router } from './routing/router.js';
import type { KvServiceOptions } from './service-options.js';
import { AutoSplitter } from './splitting/splitter.js';
import { StatusCollector } from './status/status-collector.js';

/** The internals of the service. Creates its components, and dispatches events from `MultiRaft` to them. */
export class Desks implements MultiRaftService<PendingRequest> {
  readonly snapshots: SnapshotHandler;
  readonly cachedReads: CachedReads;
  readonly backupSource: BackupSource;
  readonly #backups: BackupHandler;
  readonly #crossShardSnapshots: CrossShardSnapshotHandler;
  readonly #compactions: CompactionHandler;
  readonly #options: KvServiceOptions;
  readonly #multiRaft: MultiRaft<PendingRequest>;
  readonly #context: KvContext;
  readonly shards: LocalShards;
  readonly forwarder: Forwarder;
  readonly #peerRequesters: PeerRequesters;
  readonly #deadlines: DeadlineWheel;
  readonly statusCollector: StatusCollector;
  readonly handshakes: HandshakeHandler;
  readonly router: Router;
  readonly #placement: PlacementHandler;
  readonly #splitter: AutoSplitter;
  readonly users: UserHandler;
  readonly leaders: LeaderTracker;
  #closed = false;

  constructor(options: KvServiceOptions) {
    this.snapshots = new SnapshotHandler(options.multiRaft);
    this.#options = options;
    this.#multiRaft = options.multiRaft;
    this.#context = {
      ...options,
      // A timer callback may hit a storage failure before `MultiRaft` has noticed it, so exceptions in timers fail the
      // node.
      clock: withErrorHandler(options.clock, (error) => this.#multiRaft.fail(error)),
      submit: (frame, requester) => this.router.handle(frame, requester, true),
      reroute: (frame, pending) => this.router.reroute(frame, pending),
      hasLeader: (group) => Boolean(this.#multiRaft.shardMap.find(group)?.leader || this.shards.byGroup.get(group)?.replica.raft.leader),
      reject: (pending, error) => this.#reject(pending, error),
      rejectNotLeader: (pending) => this.#reject(pending, this.leaders.notLeaderError(pending.group)),
    };
    this.shards = new LocalShards(this.#context);
    this.cachedReads = new CachedReads(this.#context, this.shards.byGroup);
    this.leaders = new LeaderTracker(options, this.shards);
    this.forwarder = new Forwarder(this.#context);
    this.#peerRequesters = new PeerRequesters(this.#context, () => this.shards.resumeReads());
    this.#deadlines = new DeadlineWheel(options.clock.now());
    const sendToPeer: Router['sendToPeer'] = (frame, requester, to, deadlineMs) =>
      this.router.sendToPeer(frame, requester, to, deadlineMs);
    // A replicated state machine is never split, because each of its nodes needs the whole journal.
    this.#splitter = new AutoSplitter(this.#context, clusterKindOf(options.bootstrapId) === 'engine' ? new Map() : this.shards.byGroup);
    const shardProblems = () => ({ blockedSplits: this.#splitter.blockedSplits, blockedTransactions: this.shards.blockedTransactions });
    this.statusCollector = new StatusCollector(options, shardProblems, sendToPeer);
    this.#crossShardSnapshots = new CrossShardSnapshotHandler(this.#context, { ...options, shards: this.shards, forwarder: this.forwarder, sendToPeer });
    this.backupSource = new BackupSource(this.#context, this.snapshots, this.#crossShardSnapshots.coordinator);
    this.#backups = new BackupHandler(this.#context, this.backupSource);
    this.#compactions = new CompactionHandler(this.#context, this.snapshots, sendToPeer);
    const onWelcome = ({ requester }: PendingRequest, { features }: Hello): void => {
      if ((features & FEATURE.direct) === 0n) this.leaders.metaGroupHints.sendHintOnce(requester);
      else this.router.markDirect(requester);
    };
    this.handshakes = new HandshakeHandler(options, this.#context, onWelcome, () => this.leaders.noLeaderReason);
    this.#placement = new PlacementHandler(this.#context, options.segmentBytes);
    this.users = new UserHandler(this.#context, options.users, sendToPeer);
    this.router = new Router({
      multiRaft: options.multiRaft,
      context: this.#context,
      handshakes: this.handshakes,
      shards: this.shards.byGroup,
      remoteShards: new RemoteShardRouter(this.#context, this.forwarder, this.shards.shared.leaderWaitBudget, (node) =>
        this.leaders.addressOf(node),
      ),
      forwarder: this.forwarder,
      deadlines: this.#deadlines,
      statusCollector: this.statusCollector,
      backups: this.#backups,
      crossShardSnapshots: this.#crossShardSnapshots,
      compactions: this.#compactions,
      members: new MembershipHandler(this.#context, this.#placement, options.bootstrapId),
      placement: this.#placement,
      users: this.users,
      readSnapshotsMax: options.readSnapshotsMax,
      readSnapshotIdleMs: options.readSnapshotIdleMs,
    });
  }

  onReplicaAdded(replica: RaftDriver<PendingRequest>): ReplicaListener<PendingRequest> {
    return this.shards.add(replica);
  }

  onReplicaRemoved({ id }: RaftDriver<PendingRequest>): void {
    this.shards.remove(id);
  }

  beforeTurn(): void {
    this.#placement.beforeTurn();
    this.shards.beforeTurn();
  }

  afterApply(): boolean {
    this.handshakes.sweep();
    const applyRequested = this.#crossShardSnapshots.afterApply();
    return this.shards.afterApply() || applyRequested || this.handshakes.requestApplyUntilFormed();
  }

  onRoleChange(replica: RaftDriver<PendingRequest>): void {
    const shard = this.shards.byGroup.get(replica.id);
    if (shard === undefined) return;
    shard.onRole();
    this.leaders.refreshHints(shard);
    if (replica === this.#multiRaft.group) {
      if (replica.raft.role !== 'leader') this.#placement.failAll(() => this.leaders.metaGroupHints.notLeaderError());
      this.#options.onRoleChange(this.statusCollector.role, replica.raft.term);
    }
    this.router.onRole(shard);
  }

  onTick(now: number): void {
    this.#backups.sweep(now);
    this.#crossShardSnapshots.tick(now);
    this.#compactions.sweep(now);
    this.#deadlines.advance(now, (pending) => {
      const shard = this.shards.byGroup.get(pending.group);
      const code = pending.expire(
        shard === undefined ? explainNoRemoteLeader(this.#options, pending.group) : explainNoLeader(this.#options, shard.replica),
      );
      if (code !== null) this.#options.counters.countRejection(code);
    });
    this.leaders.tick();
    this.forwarder.tick();
    this.handshakes.sweep();
    this.router.sweepReadSnapshots();
    this.router.retryRemoteRequests();
    this.#placement.tick(now);
    this.#splitter.tick(now);
    this.users.tick(now);
    this.shards.tick((shard) => this.router.releaseWaiting(shard));
  }

  onForward(peer: ReplicaId, kind: number, head: Uint8Array, frame: Uint8Array): void {
    if (kind === PEER_FRAME.forwardReply) {
      this.forwarder.onResponse(peer, head, frame);
      return;
    }
    const { request, deadlineMs } = decodeForward(head);
    if (frame[0] !== FRAME.status) this.#options.counters.forwardsReceived++;
    this.router.handleForwarded(frame, this.#peerRequesters.create(peer, request), deadlineMs);
  }

  onJoinRequest(frame: Uint8Array, connection: JoinRequest): void {
    handleJoinRequest({ access: this.users.access, handle: (request, requester) => this.router.handle(request, requester) }, frame, connection);
  }

  onConnected(id: ReplicaId, connected: boolean): void {
    if (!connected) this.forwarder.onDisconnected(id);
    for (const shard of this.shards.byGroup.values()) {
      this.leaders.refreshHints(shard);
      if (connected && id === shard.leaderHints.leader.id) this.router.releaseWaiting(shard);
    }
  }

  onFailed(error: EraftError): void {
    const message = error.message;
    const makeError = (inDoubt: boolean) =>
      new EraftError('ERAFT_FAILED', message, { cause: error, outcome: inDoubt ? 'unknown' : 'not-applied' });
    this.statusCollector.onFailed();
    this.close(makeError);
    this.#options.onFailed(error);
  }

  /** Fails all pending and future requests with the error that `makeError` returns. */
  close(makeError: (inDoubt: boolean) => EraftError): void {
    if (this.#closed) return;
    this.#closed = true;
    this.router.close(makeError);
    this.#crossShardSnapshots.close(makeError(false));
    this.statusCollector.onStorageClosed();
    // first, because a shard knows which writes were never proposed
    for (const shard of this.shards.byGroup.values()) shard.failAll(makeError);
    this.#deadlines.failAll(makeError);
    const { code, message } = makeError(false);
    this.#multiRaft.tags.failAll(ERRORS[code].wire, message);
  }

  #reject(pending: PendingRequest, error: EraftError): void {
    // a lock conflict is retried, so it is not counted as a rejection
    if (error.code !== 'ERAFT_KEY_LENT') this.#options.counters.countRejection(error.code);
    pending.fail(error);
  }
}
