import { EventEmitter } from 'node:events';
import type { Clock } from '../base/clock.js';
import { EraftError } from '../base/errors.js';
import { SILENT_LOGGER } from '../base/logger.js';
import { clearInterval, setInterval } from '../base/timers.js';
import { emitSafely } from '../base/user-callbacks.js';
import type { BusyPoller } from '../multiraft/busy-poll.js';
import { MultiRaft } from '../multiraft/multi-raft.js';
import { StorageSnapshotFiles } from '../multiraft/snapshot/storage-files.js';
import { META_GROUP } from '../proto/frame.js';
import type { ReplicaId } from '../raft/messages.js';
import { STORAGE_DEFAULTS, type Storage } from '../storage/index.js';
import { mergeTlsStatus } from '../tls/status.js';
import type { TlsContext } from '../tls/tls.js';
import type { Network } from '../transport/network.js';
import { createKvService } from './assembly.js';
import { openDataDir } from './data-dir.js';
import {
  createBusyPoller,
  dataDirOptionsOf,
  fitToProcessLimits,
  type KvNodeOptions,
  resolveSettings,
  resolveTls,
} from './node-options.js';
import type { KvService, LeaderHint } from './service.js';
import { prepareShutdown } from './shutdown.js';
import { Counters, type MetricsSnapshot } from './status/metrics.js';
import { countLocalShards } from './status/shard-list.js';
import type { NodeRole } from './status/status.js';
import { VitalSigns } from './status/vital-signs.js';

export type { JoinRequest, JoinResult } from './data-dir.js';
export type { Environment, KvNodeOptions } from './node-options.js';

export interface KvNodeEvents {
  /** The leader's node id or client address has changed. */
  leader: [leader: LeaderHint];
  state: [role: NodeRole, term: number];
  failed: [error: EraftError];
}

/** The default limit on outstanding write requests (batches) per client connection. Reads have the same limit. */
const INFLIGHT_BATCHES_MAX = 256;
/** An arbitrary long interval for a timer whose only purpose is to keep the process running. */
const KEEP_ALIVE_INTERVAL_MS = 1_000_000;

/**
 * A key-value node. Owns the storage engine, the peer network, the Raft groups (`MultiRaft`) and the request handling
 * (`KvService`), from recovery to shutdown.
 *
 * Every node has a replica of the meta group, the Raft group that stores the cluster's metadata. The node's role, term
 * and leader in events and metrics are those of that group.
 */
export class KvNode {
  readonly id: ReplicaId;
  readonly service: KvService;
  readonly events: EventEmitter<KvNodeEvents>;
  readonly tls: TlsContext | undefined;
  /**
   * The TLS configurations that status and metrics report on: `tls`, plus any that the server adds for ports with their
   * own certificate.
   */
  readonly certificates: Set<TlsContext>;
  readonly #multiRaft: MultiRaft;
  readonly #storage: Storage;
  readonly #network: Network;
  readonly #clock: Clock;
  readonly #counters: Counters;
  readonly #vitals: VitalSigns | undefined;
  readonly #busyPoller: BusyPoller | undefined;
  #closing: Promise<void> | null = null;
  /** The callbacks of pending `ready` calls. */
  readonly #readyWaiters = new Set<(error: EraftError | null) => void>();

  private constructor(deps: KvNodeDeps, events: EventEmitter<KvNodeEvents>) {
    this.id = deps.id;
    this.service = deps.service;
    this.events = events;
    this.tls = deps.tls;
    this.certificates = deps.certificates;
    this.#multiRaft = deps.multiRaft;
    this.#storage = deps.storage;
    this.#network = deps.network;
    this.#clock = deps.clock;
    this.#counters = deps.counters;
    this.#vitals = deps.vitals;
    this.#busyPoller = deps.busyPoller;
    let lastLeader: LeaderHint = deps.service.leader;
    deps.service.onLeaderChange((leader) => {
      if (leader === lastLeader) return;
      lastLeader = leader;
      emitSafely(events, 'leader', leader);
    });
  }

  /**
   * Recovers the node from its data directory, listens for peers, and starts Raft. Resolves before a leader is known;
   * use `ready` to wait for one.
   *
   * @throws EraftError (rejects) ERAFT_CONFIG, ERAFT_DATA_LOCKED, ERAFT_DATA_MISMATCH, ERAFT_DATA_DAMAGED,
   *   ERAFT_DATA_VERSION, ERAFT_VERSION, ERAFT_IO, ERAFT_PORT_IN_USE
   */
  static async open(givenOptions: KvNodeOptions): Promise<KvNode> {
    const options = fitToProcessLimits(givenOptions);
    const settings = resolveSettings(options, options.tls && (await resolveTls(options.tls, options)));
    const { clock, random, tls } = settings;
    // Called when the storage engine has completed work. Assigned below, once `multiRaft` exists.
    let onStorageProgress = (): void => undefined;
    const logger = options.logger ?? SILENT_LOGGER;
    if (options.join !== undefined) logger.info('opening the data directory to join a running cluster');
    const { storage, joined } = await openDataDir(dataDirOptionsOf(options, settings, () => onStorageProgress()));
    try {
      const nodeId = storage.identity.nodeId;
      if (joined !== undefined) logger.info('joined the cluster', { node: nodeId });
      else if (options.join !== undefined)
        logger.info('ignoring the join option: the data directory already belongs to a cluster');
      const network = settings.network(nodeId);
      const { limits, times, clientAddress, labels, build } = settings;
      const initialCluster = settings.peers.size > 0 ? settings.peers : new Map([[nodeId, settings.listen]]);
      const busyPoller = createBusyPoller(options, clock);
      const multiRaft = new MultiRaft({
        nodeId,
        initialCluster,
        joined,
        metaGroupId: META_GROUP,
        storage,
        snapshotFiles: (group, tags) => new StorageSnapshotFiles(storage.snapshots, group, tags),
        network,
        clock,
        unixMs: settings.unixMs,
        busyPoller,
        random,
        logger,
        limits,
        times,
        clientAddress,
        labels,
        build,
      });
      // A turn is one pass in which `multiRaft` processes the pending work of its replicas.
      onStorageProgress = () => multiRaft.requestTurn();
      const events = new EventEmitter<KvNodeEvents>();
      const counters = new Counters();
      // Empty without TLS.
      const certificates = new Set(tls && [tls]);
      // An injected clock means a simulation, where health measurements of the real machine would break determinism.
      const vitals = options.environment?.clock
        ? undefined
        : new VitalSigns({ cluster: multiRaft.cluster, clock, counters, storage, dir: options.dir });
      const { service, raftEvents } = createKvService(multiRaft, {
        log: storage.log,
        stateMachine: storage.stateMachine,
        network,
        clock,
        random,
        logger,
        limits,
        counters,
        tls,
        certificates,
        users: settings.users,
        bootstrapId: storage.identity.bootstrapId,
        version: build.version,
        vitals,
        segmentBytes: options.storage?.segmentBytes ?? STORAGE_DEFAULTS.segmentBytes,
        readSnapshotsMax: options.storage?.readSnapshotsMax ?? STORAGE_DEFAULTS.readSnapshotsMax,
        readSnapshotIdleMs: options.storage?.readSnapshotIdleMs ?? STORAGE_DEFAULTS.readSnapshotIdleMs,
        inflightBatchesMax: options.inflightBatchesMax ?? INFLIGHT_BATCHES_MAX,
        onRoleChange: (role, term) => emitSafely(events, 'state', role, term),
        onFailed: (error) => emitSafely(events, 'failed', error),
      });
      const node = new KvNode(
        { id: nodeId, service, multiRaft, storage, network, clock, counters, vitals, busyPoller, tls, certificates },
        events,
      );
      await multiRaft.start(raftEvents);
      return node;
    } catch (error) {
      await storage.close();
      throw error;
    }
  }

  /**
   * The cluster id, as 32 hex digits. Empty until the cluster has formed, which means that the log entry with its id
   * has been applied.
   */
  get clusterId(): string {
    return this.service.clusterId;
  }

  /**
   * Resolves when the cluster has formed, and the leader of the meta group or of any shard is known.
   *
   * @param timeoutMs - Default: no timeout.
   */
  ready(timeoutMs?: number): Promise<void> {
    return new Promise((resolve, reject) => {
      // A pending call keeps the process running.
      const keepAlive = setInterval(() => undefined, KEEP_ALIVE_INTERVAL_MS);
      const settle = (error: EraftError | null): void => {
        clearInterval(keepAlive);
        this.#readyWaiters.delete(settle);
        unsubscribe();
        this.events.off('failed', settle);
        timer?.cancel();
        if (error === null) resolve();
        else reject(error);
      };
      const onTimeout = (): void =>
        settle(new EraftError('ERAFT_UNAVAILABLE', `not ready after ${timeoutMs} ms: ${this.service.noLeaderReason}`));
      const timer = timeoutMs === undefined ? null : this.#clock.after(timeoutMs, onTimeout);
      const checkReady = (): void => {
        if (this.service.canReachLeader && this.clusterId !== '') settle(null);
      };
      const unsubscribe = this.service.onLeaderReachability(checkReady);
      this.events.once('failed', settle);
      this.#readyWaiters.add(settle);
      if (this.#multiRaft.failure !== null) settle(this.#multiRaft.failure);
      else if (this.#closing !== null) settle(closedError(/* inDoubt */ false));
      else this.service.whenFormed(checkReady);
    });
  }

  /**
   * Makes the meta group apply committed entries immediately, instead of batching them, by registering an observer.
   * Calls `onApplied` whenever the group's applied index advances.
   */
  applyEagerly(onApplied: () => void): void {
    let notifiedIndex = -1;
    this.#multiRaft.metaReplica.observeApplied((applied) => {
      if (applied !== notifiedIndex) onApplied();
      notifiedIndex = applied;
    });
  }

  metrics(): MetricsSnapshot {
    const { entryCounts, replicas } = this.#multiRaft;
    const meta = this.#multiRaft.metaReplica;
    const { logBytes, storeBytes, queuedBytes, diskFull, syncPendingMicros } = this.#multiRaft.cluster.progress;
    const { commitSeconds, batchCommands, rejected, ...counts } = this.#counters;
    const isDown = this.#closing !== null || this.#multiRaft.failure !== null;
    return {
      role: this.service.role,
      term: meta.term,
      leader: meta.leader,
      commitIndex: meta.commitIndex,
      appliedIndex: meta.appliedIndex,
      lastIndex: meta.lastIndex,
      revision: isDown ? 0 : this.#storage.stateMachine.revision(META_GROUP),
      ...(isDown
        ? { shardReplicas: 0, shardsLed: 0, shardsBehind: 0 }
        : countLocalShards(this.#multiRaft.cluster, this.#storage.stateMachine)),
      // A replica that has applied nothing is still waiting for its initial data, and is not counted.
      shardsLeaderless: replicas.filter(
        (replica) => replica.groupId !== META_GROUP && replica.appliedIndex > 0 && replica.leader === 0,
      ).length,
      consistency: this.#multiRaft.consistencyChecker.status,
      logBytes,
      storeBytes,
      queuedBytes,
      diskFull: diskFull ? 1 : 0,
      logDamaged: this.#multiRaft.cluster.isRepairingLog ? 1 : 0,
      syncPendingSeconds: syncPendingMicros / 1e6,
      busyPollSeconds: (this.#busyPoller?.polledMs ?? 0) / 1e3,
      ...mergeTlsStatus(this.certificates),
      ...counts,
      ...this.#vitals?.resourceUsage(),
      committedEntries: entryCounts.committed,
      appliedEntries: entryCounts.applied,
      rejected: { ...rejected },
      ...this.service.gauges,
      commitSeconds: commitSeconds.snapshot(),
      batchCommands: batchCommands.snapshot(),
      peers: this.#network
        .counters()
        // `queuedBytes: _` leaves that field out of the metrics.
        .map(({ dropped, queuedBytes: _, ...peer }) => ({ ...peer, droppedMessages: dropped })),
      ...this.#multiRaft.snapshots.counts(isDown ? null : this.#multiRaft.snapshots.latest),
      snapshotInstalling: replicas.some((replica) => replica.isInstallingSnapshot) ? 1 : 0,
      storage: isDown ? undefined : this.#storage.stats(),
    };
  }

  /**
   * Transfers this node's leaderships in preparation for closing it. Clients follow the new leaders automatically.
   *
   * Resolves when no request is pending on this node, or after two election timeouts at most.
   *
   * @returns True if at least one transfer was started, and this node stepped down in every group in which one was.
   */
  transferLeadership(): Promise<boolean> {
    return prepareShutdown(this.#multiRaft.cluster, this.service, this.#clock);
  }

  /**
   * Fails pending requests with ERAFT_CLOSED, then closes peer connections and storage. Each error's `outcome` says
   * whether the request may have been applied. Idempotent.
   *
   * @param options.transferLeadership - Whether to transfer leadership first, which takes at most two election
   *   timeouts. Default: true.
   */
  close({ transferLeadership = true }: { readonly transferLeadership?: boolean } = {}): Promise<void> {
    this.#closing ??= this.#close(transferLeadership);
    return this.#closing;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  async #close(transferLeadership: boolean): Promise<void> {
    for (const settle of this.#readyWaiters) settle(closedError(/* inDoubt */ false));
    if (transferLeadership) await this.transferLeadership();
    this.#multiRaft.stop();
    this.service.close(closedError);
    this.#network.flush();
    await this.#network.close();
    await this.#storage.close();
  }
}

/** @param inDoubt - True if the request may have been applied. */
function closedError(inDoubt: boolean): EraftError {
  return new EraftError('ERAFT_CLOSED', 'the node is closed', { outcome: inDoubt ? 'unknown' : 'not-applied' });
}

interface KvNodeDeps {
  readonly id: ReplicaId;
  readonly service: KvService;
  readonly multiRaft: MultiRaft;
  readonly storage: Storage;
  readonly network: Network;
  readonly clock: Clock;
  readonly counters: Counters;
  readonly vitals: VitalSigns | undefined;
  readonly busyPoller: BusyPoller | undefined;
  readonly tls: TlsContext | undefined;
  readonly certificates: Set<TlsContext>;
}
