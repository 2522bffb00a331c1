import { EventEmitter } from 'node:events';
import type { Clock } from '../base/clock.js';
import { emitSafely } from '../base/emit.js';
import { EraftError } from '../base/errors.js';
import { SILENT } from '../base/logger.js';
import { clearInterval, setInterval } from '../base/timers.js';
import { MultiRaft } from '../host/host.js';
import { StorageSnapshotFiles } from '../host/snapshots/in-storage.js';
import type { BusyPoller } from '../host/vigil.js';
import { META_GROUP } from '../proto/frame.js';
import type { ReplicaId } from '../raft/messages.js';
import { STORAGE_DEFAULTS, type Storage } from '../storage/index.js';
import { worstOf } from '../tls/status.js';
import type { Tls } from '../tls/tls.js';
import type { Network } from '../transport/network.js';
import { openFolder } from './data-folder.js';
import { leave } from './departure.js';
import type { Pending } from './pending.js';
import { checked, folderOf, type ReplicaOptions, tlsOf, vigilOf } from './replica-options.js';
import { KvService, type LeaderHint } from './service.js';
import { Counters, type MetricsSnapshot } from './status/metrics.js';
import { shardsHere } from './status/shard-list.js';
import type { NodeRole } from './status/status.js';
import { VitalSigns } from './status/vital-signs.js';

export type { Joined, Newcomer } from './data-folder.js';
export type { Environment, ReplicaOptions } from './replica-options.js';

export interface ReplicaEvents {
  leader: [leader: LeaderHint];
  state: [role: NodeRole, term: number];
  failed: [error: EraftError];
}

const INFLIGHT_BATCHES_MAX = 256;
const HOLD_MS = 1_000_000;

/**
 * A key-value node. Owns the storage engine, the peer network, `MultiRaft` and the service, from recovery to shutdown.
 */
export class ReplicaNode {
  readonly id: ReplicaId;
  readonly service: KvService;
  readonly events: EventEmitter<ReplicaEvents>;
  readonly tls: Tls | undefined;
  /** The TLS configurations that status and metrics report on: `tls`, and those of listeners that have their own. */
  readonly certificates: Set<Tls>;
  readonly #host: MultiRaft<Pending>;
  readonly #storage: Storage;
  readonly #network: Network;
  readonly #clock: Clock;
  readonly #counters: Counters;
  readonly #vitals: VitalSigns | undefined;
  readonly #vigil: BusyPoller | undefined;
  #closing: Promise<void> | null = null;
  /** The callbacks of pending `ready` calls. */
  readonly #waiting = new Set<(error: EraftError | null) => void>();

  private constructor(parts: Parts, events: EventEmitter<ReplicaEvents>) {
    this.id = parts.id;
    this.service = parts.service;
    this.events = events;
    this.tls = parts.tls;
    this.certificates = parts.certificates;
    this.#host = parts.host;
    this.#storage = parts.storage;
    this.#network = parts.network;
    this.#clock = parts.clock;
    this.#counters = parts.counters;
    this.#vitals = parts.vitals;
    this.#vigil = parts.vigil;
    let known: LeaderHint = parts.service.leader;
    parts.service.onLeaderChange((leader) => {
      if (leader === known) return;
      known = leader;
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
  static async open(options: ReplicaOptions): Promise<ReplicaNode> {
    const settings = checked(options, options.tls && (await tlsOf(options.tls, options)));
    const { clock, random, tls } = settings;
    let wake = (): void => undefined;
    const logger = options.logger ?? SILENT;
    if (options.join !== undefined) logger.info('opening the data directory to join a running cluster');
    const { storage, joined } = await openFolder(folderOf(options, settings, () => wake()));
    try {
      const id = storage.identity.replica;
      if (joined !== undefined) logger.info('joined the cluster', { replica: id });
      else if (options.join !== undefined)
        logger.info('ignoring the join option: the data directory already belongs to a cluster');
      const network = settings.network(id);
      const { limits, times, clientAddress, labels, build } = settings;
      const founders = settings.peers.size > 0 ? settings.peers : new Map([[id, settings.listen]]);
      const vigil = vigilOf(options, clock);
      const host = new MultiRaft<Pending>({
        id,
        initialCluster: founders,
        joined,
        metaGroupId: META_GROUP,
        storage,
        snapshotFiles: (group, tags) => new StorageSnapshotFiles(storage.snapshots, group, tags),
        network,
        clock,
        busyPoller: vigil,
        random,
        logger,
        limits,
        times,
        clientAddress,
        labels,
        build,
      });
      wake = () => host.requestTurn();
      const events = new EventEmitter<ReplicaEvents>();
      const counters = new Counters();
      const certificates = new Set(tls && [tls]);
      const vitals = options.environment?.clock
        ? undefined
        : new VitalSigns({ host, clock, counters, storage, dir: options.dir });
      const service = new KvService({
        host,
        log: storage.log,
        machine: storage.stateMachine,
        network,
        clock,
        random,
        logger,
        limits,
        counters,
        tls,
        certificates,
        replica: id,
        users: settings.users,
        founders: storage.identity.founders,
        version: build.version,
        vitals,
        segmentBytes: options.storage?.segmentBytes ?? STORAGE_DEFAULTS.segmentBytes,
        viewsMax: options.storage?.viewsMax ?? STORAGE_DEFAULTS.viewsMax,
        viewIdleMs: options.storage?.viewIdleMs ?? STORAGE_DEFAULTS.viewIdleMs,
        inflightBatchesMax: options.inflightBatchesMax ?? INFLIGHT_BATCHES_MAX,
        onState: (role, term) => emitSafely(events, 'state', role, term),
        onFailed: (error) => emitSafely(events, 'failed', error),
      });
      const node = new ReplicaNode(
        { id, service, host, storage, network, clock, counters, vitals, vigil, tls, certificates },
        events,
      );
      await host.start(service.desks);
      return node;
    } catch (error) {
      await storage.close();
      throw error;
    }
  }

  /** The cluster id, as 32 hex digits. Empty until the cluster has formed. */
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
      const hold = setInterval(() => undefined, HOLD_MS); // a pending call keeps the process running
      const settle = (error: EraftError | null): void => {
        clearInterval(hold);
        this.#waiting.delete(settle);
        stopListening();
        this.events.off('failed', settle);
        timer?.cancel();
        if (error === null) resolve();
        else reject(error);
      };
      const late = (): void =>
        settle(new EraftError('ERAFT_UNAVAILABLE', `not ready after ${timeoutMs} ms: ${this.service.whyNoLeader}`));
      const timer = timeoutMs === undefined ? null : this.#clock.after(timeoutMs, late);
      const look = (): void => {
        if (this.service.isLed && this.clusterId !== '') settle(null);
      };
      const stopListening = this.service.onLeaders(look);
      this.events.once('failed', settle);
      this.#waiting.add(settle);
      if (this.#host.failure !== null) settle(this.#host.failure);
      else if (this.#closing !== null) settle(closed(false));
      else this.service.whenFormed(look);
    });
  }

  /**
   * Makes the meta group apply committed entries immediately. Calls `onApplied`, in the same turn, whenever stale reads
   * can see new data.
   */
  readAlong(onApplied: () => void): void {
    let told = -1;
    this.#host.group.appliedObserver = (applied) => {
      if (applied !== told) onApplied();
      told = applied;
    };
  }

  metrics(): MetricsSnapshot {
    const { entryCounts, groups } = this.#host;
    const { raft, applier } = this.#host.group;
    const { logBytes, storeBytes, queuedBytes, diskFull, syncPendingMicros } = this.#host.progress;
    const { commitSeconds, batchCommands, rejected, ...counts } = this.#counters;
    const down = this.#closing !== null || this.#host.failure !== null;
    return {
      role: this.service.role,
      term: raft.term,
      leader: raft.leader,
      commitIndex: raft.commit,
      appliedIndex: applier.applied,
      lastIndex: raft.lastIndex,
      revision: down ? 0 : this.#storage.stateMachine.revision(META_GROUP),
      ...(down ? { shardsHeld: 0, shardsLed: 0, shardsBehind: 0 } : shardsHere(this.#host, this.#storage.stateMachine)),
      shardsLeaderless: groups.filter(
        (each) => each.id !== META_GROUP && each.applier.applied > 0 && each.raft.leader === 0,
      ).length,
      logBytes,
      storeBytes,
      queuedBytes,
      diskFull: diskFull ? 1 : 0,
      logDamaged: this.#host.isRepairingLog ? 1 : 0,
      syncPendingSeconds: syncPendingMicros / 1e6,
      polledSeconds: (this.#vigil?.polledMs ?? 0) / 1e3,
      ...worstOf(this.certificates),
      ...counts,
      ...this.#vitals?.machine(),
      committedRecords: entryCounts.committed,
      appliedRecords: entryCounts.applied,
      rejected: { ...rejected },
      ...this.service.gauges,
      commitSeconds: commitSeconds.snapshot(),
      batchCommands: batchCommands.snapshot(),
      peers: this.#network
        .counters()
        .map(({ dropped, queuedBytes: _, ...peer }) => ({ ...peer, droppedMessages: dropped })),
      ...this.#host.snapshots.counts(down ? null : this.#host.snapshots.latest),
      snapshotInstalling: groups.some((group) => group.raft.installing) ? 1 : 0,
      storage: down ? undefined : this.#storage.stats(),
    };
  }

  /**
   * Transfers this node's leaderships in preparation for closing it. Clients follow the new leaders automatically.
   *
   * Resolves when no request is pending on this node, or after two election timeouts at most.
   *
   * @returns True if at least one transfer was started, and this node stepped down in all of those groups.
   */
  handOver(): Promise<boolean> {
    return leave(this.#host, this.service, this.#clock);
  }

  /**
   * Fails pending requests with ERAFT_CLOSED and their outcome (not applied or unknown), then closes peer connections
   * and storage. Idempotent.
   *
   * @param handOver - Whether to transfer leadership first, which takes at most two election timeouts. Default: true.
   */
  close({ handOver = true }: { readonly handOver?: boolean } = {}): Promise<void> {
    this.#closing ??= this.#close(handOver);
    return this.#closing;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  async #close(handOver: boolean): Promise<void> {
    for (const settle of this.#waiting) settle(closed(false));
    if (handOver) await this.handOver();
    this.#host.stop();
    this.service.desks.close(closed);
    this.#network.flush();
    await this.#network.close();
    await this.#storage.close();
  }
}

function closed(inDoubt: boolean): EraftError {
  return new EraftError('ERAFT_CLOSED', 'the node is closed', { outcome: inDoubt ? 'unknown' : 'not-applied' });
}

interface Parts {
  readonly id: ReplicaId;
  readonly service: KvService;
  readonly host: MultiRaft<Pending>;
  readonly storage: Storage;
  readonly network: Network;
  readonly clock: Clock;
  readonly counters: Counters;
  readonly vitals: VitalSigns | undefined;
  readonly vigil: BusyPoller | undefined;
  readonly tls: Tls | undefined;
  readonly certificates: Set<Tls>;
}
