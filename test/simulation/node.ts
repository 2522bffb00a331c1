// One node of a simulated cluster: a disk, and a process that can be started, stopped and crashed. The process runs the
// real node (`KvNode`). It hosts several Raft groups, one of which is the meta group with the cluster's metadata.

import { EraftError } from '../../ts/base/errors.js';
import type { Build } from '../../ts/base/feature-level.js';
import type { Labels } from '../../ts/base/labels.js';
import type { Logger } from '../../ts/base/logger.js';
import { SIMULATED_MEMORY_BYTES } from '../../ts/base/memory-budget.js';
import { BUILD } from '../../ts/base/version.js';
import { KvNode, type KvNodeOptions } from '../../ts/kv/kv-node.js';
import type { MultiRaft } from '../../ts/multiraft/multi-raft.js';
import { type NodeLimits, resolveNodeLimits } from '../../ts/multiraft/options.js';
import type { PeerEvents } from '../../ts/multiraft/peers/events.js';
import type { Replica } from '../../ts/multiraft/replica.js';
import type { DurablePosition } from '../../ts/proto/peer-hello.js';
import type { RaftConfiguration, RaftNode } from '../../ts/raft/index.js';
import { StorageDriver } from '../../ts/simulation/storage-driver.js';
import type { ProcessClock, VirtualTime } from '../../ts/simulation/virtual-clock.js';
import {
  openStorage,
  resolveStorageTuning,
  type Storage,
  type StorageOptions,
  type StorageTuning,
} from '../../ts/storage/index.js';
import type { MemoryHub, MemoryNetwork } from '../../ts/transport/memory-network.js';
import { injectStoreDamage, type StoreDamage, setMemoryDiskSessionLimit } from '../support/memory-disks.js';
import { SimulatedDisk } from './disk.js';
import { ObservedStorage } from './observed-storage.js';
import { type ReplicaObserver, ReplicaTracker } from './replica-tracker.js';
import type { SnapshotEvent } from './storage-observer.js';
import { StoreCondition } from './store-condition.js';
import { SuspendableClock } from './suspendable-clock.js';
import { WallClock } from './wall-clock.js';

/** The environment that all nodes of a cluster share. */
export interface NodeEnvironment {
  readonly time: VirtualTime;
  /** The in-memory network between the nodes. */
  readonly hub: MemoryHub;
  readonly random: () => number;
  /** The node ids of the initial cluster. */
  readonly ids: readonly number[];
  /** The name prefix of the cluster's in-memory disks. It is unique within the test process. */
  readonly name: string;
  readonly options: Partial<KvNodeOptions>;
  /** Returns the labels, such as the zone, of the node on a machine. */
  readonly labelsOf: (machineId: number) => Labels;
  /** The maximum number of client sessions, which deduplicate retried writes. Undefined selects the default. */
  readonly sessionsMax?: number | undefined;
  /** Returns the speed of a node's clock relative to virtual time. */
  readonly clockRateOf: (id: number) => number;
  /** Returns a random duration for one step of the storage engine's work on node `id`. */
  readonly diskMs: (id: number) => number;
  /** Draws the additional time that a bulk operation takes. See delayed-responses.ts. */
  readonly bulkDelayMs: () => number;
  /** Receives the nodes' events. */
  readonly observer: NodeObserver;
}

/** How a node shows that it has lost a part of its log. */
export type LogLossReport = { readonly reason: string } & (
  | { readonly kind: 'rollback-detected' }
  | { readonly kind: 'failed' }
  /** `changedFiles` has the paths that the start has changed. It is empty unless the log really was lost. */
  | { readonly kind: 'start-refused'; readonly changedFiles: readonly string[] }
);

export interface NodeObserver extends ReplicaObserver {
  /** Called whenever the node's process runs a callback. */
  onActivity?(node: SimulatedNode): void;
  /**
   * Called with the encoded log entries in `records[start..end)` when a node submits them to its WAL. The buffer is
   * valid only during the call.
   */
  onRecords?(records: Uint8Array, start: number, end: number): void;
  onSnapshot?(node: SimulatedNode, event: SnapshotEvent): void;
  /** Called during a graceful stop, after the node has sent its last responses. */
  onStopping?(node: SimulatedNode): void;
  /** Called when a start has succeeded. */
  onStarted?(node: SimulatedNode): void;
  /** Called when the node concludes that it has lost a part of its log. */
  onLogLost?(node: SimulatedNode, report: LogLossReport): void;
  onLog?(node: SimulatedNode, text: string, fields: Readonly<Record<string, unknown>>): void;
}

/** Short enough that load moves leaders within a run: they spread after 0.5 s, and gather after 15 s. */
const LOAD_REPORT_INTERVAL_MS = 100;
const LOG_LINES_MAX = 200;

export class SimulatedNode extends SimulatedDisk {
  /** The simulated host that the node runs on, which determines its addresses. A later node may reuse the host. */
  readonly machineId: number;
  kvNode: KvNode | null = null;
  storage: ObservedStorage | null = null;
  /** The event loop of the latest process. `clock.poll(run)` runs an I/O callback in it, and `clock.end()` kills it. */
  clock: SuspendableClock | null = null;
  /** The process's attachment to the network between the nodes. */
  endpoint: MemoryNetwork | null = null;
  build = BUILD; // the eraft version of the next process
  /** The factor by which disk work is slowed down. */
  diskSlowdown = 1;
  /** The CPU utilization that the node reports, from 0 to 1. While it is undefined, the node reports no load. */
  utilization: number | undefined;
  /** The fatal error of the current process, if any. */
  failure: EraftError | null = null;
  /** Whether the current process has detected a rollback of its data directory. */
  hasDetectedRollback = false;
  /** Whether a start has failed with ERAFT_LOG_LOST, which tells the operator to replace the node. */
  hasRefusedToStart = false;
  /** The meta group's configuration, as the node last knew it. */
  conf: RaftConfiguration | null = null;
  /**
   * The startup in progress, or null. For a joining node it takes virtual time, because the node waits for the
   * cluster's response.
   */
  startup: Promise<void> | null = null;
  /** Whether the node has ever finished joining the cluster, and so may have voted or acknowledged entries. */
  hasBeenMember = false;
  /** Set by a test that has changed this node's data (`Storage.alterValue`), so that its replicas may diverge. */
  hasAlteredData = false;
  /** The groups in which the node may differ from a quorum, or may have done so. See divergence/altered-data.ts. */
  readonly divergentGroups = new Set<number>();
  /** True from `damageStore` until the node has rebuilt its store. */
  hasDamagedStore = false;
  wasStoreEverDamaged = false;
  readonly storeCondition = new StoreCondition();
  readonly logLines: string[] = [];
  /** Follows this node's replicas for the invariant checks. */
  override readonly tracker: ReplicaTracker;
  /** The limits in effect. The QueuesBounded invariant checks the node's queues against them. */
  readonly limits: NodeLimits & StorageTuning;
  readonly #environment: NodeEnvironment;
  readonly #join: KvNodeOptions['join'];
  #id: number;
  /** Survives restarts. */
  readonly wallClock = new WallClock(
    () => this.multiRaft?.replicas.some(({ latestConf }) => latestConf.allVoters.length === 1) ?? false,
  );
  #clockRate = 1;
  #isDiskStalled = false;
  #storageDriver: StorageDriver | null = null;
  #repeatsNextStartOnCopy = false;

  /**
   * @param serial - The number of nodes that the cluster has created, including this one. It makes the disk's name
   *   unique.
   * @param join - Set for a joining node, which receives its id from the cluster. An initial node's id is `machineId`.
   */
  constructor(machineId: number, serial: number, nodeEnvironment: NodeEnvironment, join?: KvNodeOptions['join']) {
    super(`${nodeEnvironment.name}-${serial}`);
    this.machineId = machineId;
    this.#id = join === undefined ? machineId : 0;
    this.#join = join;
    this.#environment = nodeEnvironment;
    this.tracker = new ReplicaTracker(this, nodeEnvironment.observer);
    const { limits, storage } = nodeEnvironment.options;
    this.limits = {
      ...resolveNodeLimits(SIMULATED_MEMORY_BYTES, limits),
      ...resolveStorageTuning(SIMULATED_MEMORY_BYTES, storage),
    };
  }

  /** The node id. Zero until a joining node has been added to the cluster. */
  get id(): number {
    return this.#id;
  }

  get labels(): Labels {
    return this.#environment.labelsOf(this.machineId);
  }

  /** The node's wall clock, in milliseconds since 1970. */
  readonly unixMs = (): number => this.wallClock.read(this.#environment.time);

  /** The lease clock drifts like the process clock, but keeps running during a suspend. */
  get #leaseClockMs(): number {
    return Math.floor(this.#environment.time.now() * this.#clockRate);
  }

  /** Returns whether a thread could read under the group's lease now. */
  hasUsableLease(group: number): boolean {
    const expiresAt = this.storage?.leases.expiryOf(group);
    return expiresAt !== undefined && this.#leaseClockMs < expiresAt;
  }

  get isJoiningNode(): boolean {
    return this.#join !== undefined;
  }

  /** While true, the disk makes no progress. */
  get isDiskStalled(): boolean {
    return this.#isDiskStalled;
  }

  set isDiskStalled(isDiskStalled: boolean) {
    if (isDiskStalled === this.#isDiskStalled) return;
    this.#isDiskStalled = isDiskStalled;
    this.#wakeDisk();
  }

  /** The node's multi-Raft layer. Null while the node is down or has failed. */
  get multiRaft(): MultiRaft | null {
    return (this.peerEvents?.localNode ?? null) as MultiRaft | null;
  }

  /**
   * The object to which the network delivers this node's messages and connection events. Null while the node is down.
   */
  get peerEvents(): PeerEvents | null {
    return (this.endpoint?.handler ?? null) as PeerEvents | null;
  }

  /** The Raft core of the meta group. Null while the node is down or has failed. */
  get raft(): RaftNode | null {
    return this.multiRaft?.metaReplica.inspect().raft ?? null;
  }

  /** The eraft version of the current process. Undefined while the node is down or has failed. */
  get runningBuild(): Build | undefined {
    return this.kvNode === null ? undefined : this.multiRaft?.membership.build;
  }

  get running(): boolean {
    return this.kvNode !== null && this.failure === null;
  }

  /** Starts the process. If KvNode.open() fails, rejects with its error and leaves the node down. */
  async start(): Promise<void> {
    const { time, observer, clockRateOf } = this.#environment;
    this.#clockRate = clockRateOf(this.id);
    const clock = new SuspendableClock(time, this.#clockRate);
    clock.beforeCallback = () => observer.onActivity?.(this);
    this.clock = clock;
    this.failure = null;
    this.hasDetectedRollback = false;
    const changedFiles = this.hasLostLog ? this.watchFiles() : () => [];
    const repeatsOnCopy = this.#repeatsNextStartOnCopy;
    this.#repeatsNextStartOnCopy = false;
    try {
      this.kvNode = await this.#openNode(clock, repeatsOnCopy);
    } catch (error) {
      clock.end();
      this.storage = null;
      if (EraftError.is(error) && error.code === 'ERAFT_LOG_LOST') {
        this.hasRefusedToStart = true;
        observer.onLogLost?.(this, { kind: 'start-refused', reason: error.message, changedFiles: changedFiles() });
      }
      throw error;
    }
    if (repeatsOnCopy) this.setLogEndsOfCopy(this.multiRaft?.replicas.map(logEndOf) ?? []);
    observer.onStarted?.(this);
    this.kvNode.events.on('failed', (failure) => {
      this.failure = failure;
      if (failure.code === 'ERAFT_LOG_LOST') observer.onLogLost?.(this, { kind: 'failed', reason: failure.message });
    });
  }

  #openNode(clock: ProcessClock, repeatsOnCopy: boolean): Promise<KvNode> {
    const { hub, random, ids, options } = this.#environment;
    const peers = Object.fromEntries(ids.map((peer) => [peer, `replica-${peer}:2470`]));
    const identity =
      this.#join === undefined
        ? { id: this.id, peers }
        : { join: this.#join, peerListen: `replica-${this.machineId}:2470` };
    return KvNode.open({
      dir: `/replica-${this.machineId}`, // appears in messages to peers, so it must be deterministic
      ...identity,
      clientAddress: clientAddressOf(this.machineId),
      labels: this.labels,
      logger: this.#createLogger(),
      ...options,
      environment: {
        ...options.environment,
        clock,
        random,
        unixMs: this.unixMs,
        build: this.build,
        cpu: { intervalMs: LOAD_REPORT_INTERVAL_MS, sample: () => this.utilization },
        network: (id) => {
          this.#id = id;
          this.endpoint = hub.endpoint(id, clock);
          return this.endpoint;
        },
        openStorage: (options) => this.#openStorage(options, repeatsOnCopy),
      },
    });
  }

  async #openStorage(options: StorageOptions, repeatsOnCopy: boolean): Promise<Storage> {
    const { time, random, observer, sessionsMax, bulkDelayMs } = this.#environment;
    if (sessionsMax !== undefined) setMemoryDiskSessionLimit(this.memoryName, sessionsMax);
    const entropy = Array.from({ length: 64 }, () => Math.floor(random() * 16).toString(16)).join('');
    // In stepped mode the engine has no threads: the StorageDriver runs its work step by step. The engine derives its
    // random ids from `entropy`.
    const open = (memoryDisk: string) => openStorage({ ...options, mode: 'stepped', memoryDisk, entropy });
    const inner = await open(this.memoryName);
    this.onOpened(inner);
    if (repeatsOnCopy) await this.repeatStartOnCopy(open);
    this.storeCondition.onOpened(inner.damage.record());
    let wasNearlyFull = false;
    const storage: ObservedStorage = new ObservedStorage(inner, this.tracker, {
      onRecords: (records, start, end) => observer.onRecords?.(records, start, end),
      updateClock: () => inner.setNow(this.#leaseClockMs),
      diskSpace: () => {
        wasNearlyFull ||= this.diskSpace !== undefined;
        return this.diskSpace;
      },
      onSnapshot: (event) => observer.onSnapshot?.(this, event),
      onDiscardStarted: () => {
        this.hasDiscardedForSpace ||= wasNearlyFull;
        this.storeCondition.onDiscardStarted();
      },
      onDiscardEnded: () => this.storeCondition.onDiscardEnded(),
      onRollbackDetected: (reason) => {
        this.hasDetectedRollback = true;
        observer.onLogLost?.(this, { kind: 'rollback-detected', reason });
      },
      bulkDelayMs,
      completeAfter: (ms, complete) =>
        time.at(time.now() + ms, () => {
          complete();
          if (this.storage === storage) this.clock?.poll(options.onProgress);
        }),
      onWorkQueued: () => this.#wakeDisk(),
    });
    this.storage = storage;
    this.#storageDriver = new StorageDriver(storage, time, {
      isOpen: () => this.storage === storage,
      isStalled: () => this.isDiskStalled,
      stepDurationMs: () => this.#environment.diskMs(this.id) * this.diskSlowdown,
      onProgress: () => this.clock?.poll(options.onProgress),
    });
    return storage;
  }

  /** Makes the simulated disk resume the storage engine's queued work. */
  #wakeDisk(): void {
    this.#storageDriver?.runPendingSteps();
  }

  /** Resumes a paused process, and reconnects it to its peers. */
  resume(): void {
    this.clock?.resume();
    // An endpoint has a handler only while a node is using it.
    if (this.endpoint?.handler != null) this.#environment.hub.attach(this.endpoint);
  }

  /** Simulates a power failure: unsynced writes are lost or torn. */
  async crash(): Promise<void> {
    const { kvNode, storage, clock } = this;
    this.kvNode = null;
    this.storage = null;
    clock?.end();
    storage?.crash(/* seed */ Math.floor(this.#environment.random() * 0x1_0000_0000));
    await kvNode?.close({ transferLeadership: false });
  }

  /** Stops the process as gracefully as its state allows. The machine keeps running, so unsynced writes survive. */
  async stop(): Promise<void> {
    const { kvNode, clock } = this;
    this.kvNode = null;
    const closing = kvNode?.close({ transferLeadership: false }); // sends the last responses before the process ends
    this.#environment.observer.onStopping?.(this);
    clock?.end();
    await closing;
    this.storage = null;
  }

  /** Injects damage, which lasts until the node discards its store. Undefined undoes it. */
  damageStore(damage: StoreDamage | undefined): void {
    this.hasDamagedStore = damage !== undefined;
    this.wasStoreEverDamaged = true;
    this.storeCondition.onDamaged(damage);
    injectStoreDamage(this.memoryName, damage);
  }

  /** Brings `storeCondition` up to date. */
  observeStore(): void {
    if (!this.running || this.storage === null) return;
    this.storeCondition.observe(this.storage.damage.record());
    // A crash may have come before the log line that reports the end of the rebuild.
    if (this.storeCondition.phase === 'intact') this.hasDamagedStore = false;
  }

  override limitCapacity(bytes: number): void {
    super.limitCapacity(bytes);
    this.#wakeDisk();
  }

  /**
   * Returns whether each of `others` would notice a rollback: replacing this node's data directory with the older copy
   * that `SimulatedDisk` has saved.
   */
  isRollbackDetectableBy(others: readonly SimulatedNode[]): boolean {
    return this.wouldPeersDetectRollback(this.id, others);
  }

  /** Returns a test of whether a peer would reveal a rollback to the saved copy. It stays valid after the rollback. */
  rollbackTest(): (peer: SimulatedNode) => boolean {
    const reveals = this.evidenceTest(this.id);
    const positionAt = ({ multiRaft }: SimulatedNode) => multiRaft?.inspect().nodeReports.durablePositionOf(this.id);
    return (peer) => peer.hasBeenMember && !peer.wiped && reveals(peer, positionAt(peer));
  }

  /**
   * Saves what a volume snapshot would hold just after the next start. The node must be down. An open disk cannot be
   * copied, so this copies it now, and that start is repeated on the copy.
   */
  copyDirectoryAfterStart(): void {
    this.copyDirectory();
    this.#repeatsNextStartOnCopy = true;
  }

  #createLogger(): Logger {
    const logAt =
      (level: string) =>
      (message: string, fields: Readonly<Record<string, unknown>> = {}) => {
        const text = `${this.#environment.time.now().toFixed(1)} ${level} ${message} ${JSON.stringify(fields, errorsAsMessages)}`;
        this.logLines.push(text);
        if (fields.event === 'store-rebuilt' && this.storeCondition.hasDiscardedSinceDamage)
          this.hasDamagedStore = false;
        if (this.logLines.length > LOG_LINES_MAX) this.logLines.shift();
        this.#environment.observer.onLog?.(this, text, fields);
      };
    return { debug: logAt('debug'), info: logAt('info'), warn: logAt('warn'), error: logAt('error') };
  }
}

function logEndOf({ groupId, replicaId, lastIndex }: Replica): DurablePosition {
  return { group: groupId, replica: replicaId, index: lastIndex };
}

/** A JSON replacer that writes an Error as its message. By default an Error's message is omitted. */
function errorsAsMessages(_: string, value: unknown): unknown {
  return value instanceof Error ? value.message : value;
}

export function clientAddressOf(machineId: number): string {
  return `replica-${machineId}:2460`;
}
