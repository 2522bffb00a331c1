import { EventEmitter } from 'node:events';
import { createBackups } from '../backup/service/backups.js';
import { BACKUP_FRAME_RULES } from '../backup/service/frame-rules.js';
import type { BackupTarget } from '../backup/target/target.js';
import type { Clock } from '../base/clock.js';
import { type CpuMonitor, systemCpuMonitor } from '../base/cpu-monitor.js';
import { EraftError } from '../base/errors.js';
import { keepAlive } from '../base/keep-alive.js';
import type { BusyPoller } from '../multiraft/busy-poll.js';
import { MultiRaft } from '../multiraft/multi-raft.js';
import { LAST_POINT_MS } from '../proto/continuous-backup.js';
import { META_GROUP } from '../proto/frame.js';
import { checksOwnGrowth } from '../redis/service/growth.js';
import { PageReclaimer } from '../redis/service/page-reclaimer.js';
import { JOB_QUEUE_SPLIT_RULE } from '../redis/service/split-rule.js';
import type { Storage } from '../storage/index.js';
import { mergeTlsStatus } from '../tls/status.js';
import type { TlsContext } from '../tls/tls.js';
import type { NodeId } from '../transport/address.js';
import type { Network } from '../transport/network.js';
import type { KvNodeEvents } from './components.js';
import { type JoinResult, openDataDir } from './data-dir.js';
import type { KvFeatures } from './features.js';
import {
  type CoreNodeOptions,
  createBusyPoller,
  dataDirOptionsOf,
  type Environment,
  type NodeSettings,
  resolveSettings,
  resolveTls,
  type StorageEvents,
} from './node-options.js';
import { checkLocalReadsAllowed } from './reads/local-reads.js';
import { KvService } from './service.js';
import { countImpairedShards } from './status/availability.js';
import { countLocalShards } from './status/local-shard-counts.js';
import { Counters, type MetricsSnapshot } from './status/metrics.js';
import { VitalSigns } from './status/vital-signs.js';

export type { JoinRequest } from '../proto/members.js';
export type { KvNodeEvents } from './components.js';
export type { JoinResult } from './data-dir.js';

export interface KvNodeOptions extends CoreNodeOptions {
  readonly environment?: Partial<Environment & { openBackupTarget(location: string): BackupTarget }> | undefined;
}

/** How often a pending `ready` call checks for an identity mismatch. */
const IDENTITY_CHECK_MS = 250;

/**
 * The longest wait of `transferLeadership`, in election timeouts: one for the transfers to finish or abort, and one for
 * the new leaders to respond to the requests that were queued meanwhile.
 */
const TRANSFER_ELECTION_TIMEOUTS = 2;

/**
 * A key-value node. Owns the storage engine, the peer network, the Raft groups (`MultiRaft`) and the request handling
 * (`KvService`), from recovery to shutdown.
 *
 * The node's role, term and leader in events and metrics are those of the meta group.
 */
export class KvNode {
  readonly id: NodeId;
  readonly memoryBytes: number;
  readonly service: KvService;
  readonly events = new EventEmitter<KvNodeEvents>();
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
  readonly #counters = new Counters();
  readonly #vitals: VitalSigns | undefined;
  readonly #busyPoller: BusyPoller | undefined;
  #closing: Promise<void> | null = null;
  /** The callbacks of pending `ready` calls. */
  readonly #readyWaiters = new Set<(error: EraftError | null) => void>();

  private constructor(
    options: KvNodeOptions,
    settings: NodeSettings,
    storage: Storage,
    joined: JoinResult | undefined,
  ) {
    const { clock, random, logger, tls, limits, times, clientAddress, labels, build } = settings;
    const { nodeId } = storage.identity;
    const network = settings.network(nodeId);
    const initialCluster = settings.peers.size > 0 ? settings.peers : new Map([[nodeId, settings.listen]]);
    const busyPoller = createBusyPoller(options, clock);
    this.id = nodeId;
    this.memoryBytes = settings.memoryBytes;
    this.tls = tls;
    this.certificates = new Set(tls && [tls]);
    this.#storage = storage;
    this.#network = network;
    this.#clock = clock;
    this.#busyPoller = busyPoller;
    this.#multiRaft = new MultiRaft({
      nodeId,
      initialCluster,
      joined,
      storage,
      network,
      clock,
      unixMs: settings.unixMs,
      busyPoller,
      leasesSoleVoter: options.leasesSoleVoter,
      random,
      logger,
      limits,
      times,
      clientAddress,
      labels,
      build,
    });
    const multiRaft = this.#multiRaft;
    const { cluster, metaReplica, shardMap, tags, bufferPool, wallClocks } = multiRaft;
    const counters = this.#counters;
    // An injected clock means a simulation, where health measurements of the real machine would break determinism.
    this.#vitals = options.environment?.clock
      ? undefined
      : new VitalSigns({ memoryBudgetBytes: this.memoryBytes, cluster, clock, counters, storage, dir: options.dir });
    const { events, certificates } = this;
    this.service = new KvService(
      {
        features: featuresOf(options),
        cluster,
        turns: multiRaft,
        commands: multiRaft,
        replicas: multiRaft,
        metaReplica,
        shardMap,
        snapshots: multiRaft,
        tags,
        bufferPool,
        wallClocks,
        storage,
        network,
        counters,
        events,
        certificates,
        vitals: this.#vitals,
        cpu: cpuMonitorOf(options, busyPoller, storage),
      },
      settings,
    );
  }

  /**
   * Recovers the node from its data directory, listens for peers, and starts Raft. Resolves before a leader is known;
   * use `ready` to wait for one.
   *
   * @throws EraftError (rejects) ERAFT_CONFIG, ERAFT_DATA_LOCKED, ERAFT_DATA_MISMATCH, ERAFT_DATA_DAMAGED,
   *   ERAFT_LOG_LOST, ERAFT_DATA_VERSION, ERAFT_VERSION, ERAFT_IO, ERAFT_PORT_IN_USE
   */
  static async open(options: KvNodeOptions): Promise<KvNode> {
    const settings = resolveSettings(options, options.tls && (await resolveTls(options.tls, options)));
    const { logger } = settings;
    const storageEvents: StorageEvents = new EventEmitter();
    if (options.join !== undefined) logger.info('opening the data directory to join a running cluster');
    const { storage, joined } = await openDataDir(dataDirOptionsOf(options, settings, storageEvents));
    try {
      const nodeId = storage.identity.nodeId;
      if (joined !== undefined) logger.info('joined the cluster', { node: nodeId });
      else if (options.join !== undefined)
        logger.info('ignoring the join option: the data directory already belongs to a cluster');
      const node = new KvNode(options, settings, storage, joined);
      // Earlier progress is not lost, because `MultiRaft` polls the storage engine in its first turn.
      storageEvents.on('progress', () => node.#multiRaft.onStorageSignal());
      await node.#multiRaft.start(node.service);
      if (storage.incarnations.followsCrash)
        node.service.eventLog.record({ type: 'crash', message: `node ${nodeId} restarted after an unclean shutdown` });
      return node;
    } catch (error) {
      await storage.close();
      throw error;
    }
  }

  /**
   * The cluster id, as 32 hex digits. Absent until the cluster has formed, which means that the log entry with its id
   * has been applied.
   */
  get clusterId(): string | undefined {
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
      const releaseKeepAlive = keepAlive();
      const settle = (error: EraftError | null): void => {
        releaseKeepAlive();
        this.#readyWaiters.delete(settle);
        unsubscribe();
        this.events.off('failed', settle);
        timer?.cancel();
        identityTimer.cancel();
        if (error === null) resolve();
        else reject(error);
      };
      const onTimeout = (): void =>
        settle(new EraftError('ERAFT_UNAVAILABLE', `not ready after ${timeoutMs} ms: ${this.service.noLeaderReason}`));
      const timer = timeoutMs === undefined ? null : this.#clock.after(timeoutMs, onTimeout);
      // A node whose data directory the cluster does not know would wait forever.
      const checkIdentity = (): void => {
        const error = checkLocalReadsAllowed(this.#multiRaft.cluster);
        if (error === null) identityTimer = this.#clock.after(IDENTITY_CHECK_MS, checkIdentity);
        else settle(error);
      };
      let identityTimer = this.#clock.after(IDENTITY_CHECK_MS, checkIdentity);
      const checkReady = (): void => {
        if (this.service.canReachLeader && this.clusterId !== undefined) settle(null);
      };
      const unsubscribe = this.service.onLeaderReachability(checkReady);
      this.events.once('failed', settle);
      this.#readyWaiters.add(settle);
      const { failure } = this.#multiRaft.cluster;
      if (failure !== null) settle(failure);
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

  /** Lets another thread of this process read from the storage; see `attachStorage`. */
  get storageToken(): number {
    return this.#storage.token;
  }

  metrics(): MetricsSnapshot {
    this.service.readRoutes.sync();
    const { cluster } = this.#multiRaft;
    const { entryCounts, replicas, metaReplica: meta } = cluster;
    const { logBytes, storeBytes, queuedBytes, compactionBacklog, roomBytes, syncPendingMicros } = cluster.progress;
    const { commitSeconds, batchCommands, rejected, ...counts } = this.#counters;
    const isDown = this.#closing !== null || cluster.failure !== null;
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
        : countLocalShards(cluster, this.#storage.stateMachine)),
      ...countImpairedShards(cluster),
      memoryLimitBytes: this.#vitals?.memoryLimitBytes,
      consistency: cluster.consistency,
      backup: this.service.backups.status,
      logBytes,
      storeBytes,
      queuedBytes,
      compactionBacklog,
      diskFull: cluster.isDiskFull ? 1 : 0,
      roomBytes,
      storeDamaged: cluster.damage?.store ? 1 : 0,
      storeRebuilds: cluster.storeRebuilds,
      committedEntriesLost: cluster.damage?.conflicts.length ? 1 : 0,
      syncPendingSeconds: syncPendingMicros / 1e6,
      busyPollSeconds: (this.#busyPoller?.polledMs ?? 0) / 1e3,
      ...mergeTlsStatus(this.certificates),
      ...counts,
      leasesHeld: isDown ? 0 : this.#multiRaft.replicas.filter(({ lease }) => lease.isHeld).length,
      leaseReads: counts.leaseReads + this.#storage.leases.readCount(),
      ...this.#vitals?.resourceUsage(),
      committedEntries: entryCounts.committed,
      appliedEntries: entryCounts.applied,
      rejected: { ...rejected },
      ...this.service.gauges,
      commitSeconds: commitSeconds.snapshot(),
      batchCommands: batchCommands.snapshot(),
      peers: this.#network.counters().map(({ dropped, queuedBytes: _, ...peer }) => ({
        ...peer,
        droppedMessages: dropped,
        isSlow: cluster.links.slowRoundTripMs(peer.id) !== undefined,
      })),
      ...cluster.snapshotCounts(),
      snapshotInstalling: replicas.some((replica) => replica.isInstallingSnapshot) ? 1 : 0,
      storage: isDown ? undefined : this.#storage.stats(),
    };
  }

  /**
   * Transfers this node's leaderships in preparation for closing it. Clients follow the new leaders automatically.
   *
   * If the node steps down, resolves when its requests in flight have finished, or after two election timeouts.
   *
   * @returns True if at least one transfer was started, and this node stepped down in every group in which one was.
   */
  transferLeadership(): Promise<boolean> {
    const { cluster } = this.#multiRaft;
    const leading = this.#multiRaft.replicas.filter((replica) => replica.role === 'leader');
    const transferring = cluster.isStopped ? [] : leading.filter((replica) => replica.transferLeadership());
    if (transferring.length === 0) return Promise.resolve(false);
    const deadline = this.#clock.now() + TRANSFER_ELECTION_TIMEOUTS * cluster.electionTimeoutMs;
    // `transferee` is 0 once a transfer has ended, and `leader` is 0 while the new leader is unknown.
    const isBusy = (): boolean => {
      if (transferring.some(({ transferee }) => transferee !== 0)) return true;
      const steppedDown = transferring.filter(({ role }) => role !== 'leader'); // the other transfers were aborted
      return (
        steppedDown.some(({ leader }) => leader === 0) || (steppedDown.length > 0 && this.service.hasRequestsInFlight)
      );
    };
    return new Promise((resolve) => {
      const finishIfIdle = (): void => {
        if (cluster.isStopped || this.#clock.now() >= deadline || !isBusy())
          resolve(transferring.every(({ role }) => role !== 'leader'));
        else this.#multiRaft.afterNextTurn(finishIfIdle);
      };
      // Wake the replicas, so that they send the messages of the transfers.
      for (const replica of this.#multiRaft.replicas) replica.schedule();
      finishIfIdle();
    });
  }

  /**
   * Fails pending requests with ERAFT_CLOSED, then closes peer connections and storage. Each error's `outcome` says
   * whether the request may have been applied. Idempotent.
   *
   * @param options.transferLeadership - Whether to transfer leadership first, which takes at most two election
   *   timeouts. Default: true.
   * @param options.lastPointMs - How long to wait for a last restore point, if continuous backup is on. Default:
   *   `LAST_POINT_MS` if leadership is transferred, and otherwise 0.
   */
  close({
    transferLeadership = true,
    lastPointMs = transferLeadership ? LAST_POINT_MS : 0,
  }: {
    readonly transferLeadership?: boolean;
    readonly lastPointMs?: number;
  } = {}): Promise<void> {
    this.#closing ??= this.#close(transferLeadership, lastPointMs);
    return this.#closing;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  async #close(transferLeadership: boolean, lastPointMs: number): Promise<void> {
    for (const settle of this.#readyWaiters) settle(closedError(/* inDoubt */ false));
    if (lastPointMs > 0 && this.service.backups.status !== undefined && !this.service.isStopped)
      await this.service.backups.writeLastRestorePoint(lastPointMs);
    // Give the last events one turn to reach the log or the leader, but do not wait for their commit.
    if (transferLeadership && this.service.eventLog.flush())
      await new Promise<void>((resolve) => this.#clock.endOfTurn(resolve));
    if (transferLeadership) await this.transferLeadership();
    this.#multiRaft.returnLeases();
    this.#multiRaft.stop();
    this.service.close(closedError);
    this.#network.flush();
    await this.#network.close();
    await this.#storage.close();
  }
}

/** Every node has all features, with or without listeners, because any node may become a leader. */
function featuresOf({ environment }: KvNodeOptions): KvFeatures {
  return {
    frameRules: BACKUP_FRAME_RULES,
    createBackups: (parts) => createBackups(parts, environment?.openBackupTarget),
    splitRule: JOB_QUEUE_SPLIT_RULE,
    checksOwnGrowth,
    createControlTurnTask: (parts) => new PageReclaimer(parts),
  };
}

function cpuMonitorOf(
  { environment }: KvNodeOptions,
  busyPoller: BusyPoller | undefined,
  storage: Storage,
): CpuMonitor | undefined {
  const polledTimes = () => ({
    loopPolledMs: busyPoller?.polledMs ?? 0,
    walPolledMs: busyPoller === undefined ? 0 : storage.stats().logPolledMicros / 1e3,
  });
  return environment?.cpu ?? (environment?.clock ? undefined : systemCpuMonitor(polledTimes));
}

/** @param inDoubt - True if the request may have been applied. */
function closedError(inDoubt: boolean): EraftError {
  return new EraftError('ERAFT_CLOSED', 'the node is closed', { outcome: inDoubt ? 'unknown' : 'not-applied' });
}
