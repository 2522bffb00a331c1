// One node of a simulated cluster: a disk, and a process that can be started, stopped and crashed.
import type { EraftError } from '../../ts/base/errors.js';
import type { Logger } from '../../ts/base/logger.js';
import { BUILD } from '../../ts/base/version.js';
import type { MultiRaft } from '../../ts/host/host.js';
import { DEFAULT_NODE_LIMITS, type NodeLimits } from '../../ts/host/options.js';
import type { PeerEvents } from '../../ts/host/peers/events.js';
import type { PendingRequest } from '../../ts/kv/pending.js';
import { KvNode, type KvNodeOptions } from '../../ts/kv/replica.js';
import { META_GROUP } from '../../ts/proto/frame.js';
import type { Configuration, RaftNode } from '../../ts/raft/index.js';
import { StorageDriver } from '../../ts/simulation/drive.js';
import { ProcessClock, type VirtualTime } from '../../ts/simulation/virtual-clock.js';
import {
  setMemoryDiskSessionLimit,
  openStorage,
  STORAGE_DEFAULTS,
  type Storage,
  type StorageOptions,
  type StorageTuning,
} from '../../ts/storage/index.js';
import type { MemoryHub, MemoryNetwork } from '../../ts/transport/memory-network.js';
import { Disk, parseRot } from './disk.js';
import { Holdings, type HoldingsWatch } from './holdings.js';
import { WatchedStorage } from './watched-storage.js';

/** The environment that all nodes of a cluster share. */
export interface Surroundings {
  readonly time: VirtualTime;
  readonly hub: MemoryHub;
  readonly random: () => number;
  readonly ids: readonly number[];
  /** The name prefix of the cluster's in-memory disks. It is unique within the test process. */
  readonly name: string;
  readonly options: Partial<KvNodeOptions>;
  /** The size of the session table. Undefined selects the default. */
  readonly sessionsMax?: number | undefined;
  readonly rateOf: (id: number) => number;
  /** Draws the duration of one unit of disk work. */
  readonly diskMs: (id: number) => number;
  /** Receives the nodes' events. */
  readonly watch: ReplicaWatch;
}

export interface ReplicaWatch extends HoldingsWatch {
  /** Called whenever the node's process runs a callback. */
  touched?(replica: Replica): void;
  /** Called with records that a node submits to its WAL. The buffer is valid only during the call. */
  records?(slab: Uint8Array, start: number, end: number): void;
  /** Called during a graceful stop, after the node has sent its last responses. */
  stopping?(replica: Replica): void;
  log?(replica: Replica, line: string, fields: Readonly<Record<string, unknown>>): void;
}

const LINES_KEPT = 200;

export class Replica extends Disk {
  /** The machine that the node runs on, which determines its addresses. A later node may reuse the machine. */
  readonly place: number;
  node: KvNode | null = null;
  storage: Storage | null = null;
  clock: ProcessClock | null = null;
  endpoint: MemoryNetwork | null = null;
  build = BUILD; // the eraft version of the next process
  /** The factor by which disk work is slowed down. */
  slowness = 1;
  failed: EraftError | null = null;
  /** The meta group's configuration, as the node last knew it. */
  conf: Configuration | null = null;
  /** The start in progress, or null. A joining node's start spans virtual time, because it waits for the cluster. */
  opening: Promise<void> | null = null;
  /** Whether the node has ever been an initialized member, and so may have voted or acknowledged entries. */
  hasBeenMember = false;
  readonly log: string[] = [];
  override readonly holdings: Holdings;
  /** The limits in effect, for the QueuesBounded invariant. */
  readonly bounds: NodeLimits & StorageTuning;
  readonly #in: Surroundings;
  readonly #join: KvNodeOptions['join'];
  #id: number;
  #stalled = false;
  #drive: StorageDriver | null = null;

  /**
   * @param serial - The number of nodes that the cluster has created, including this one.
   * @param join - Set for a joining node, which receives its id from the cluster. An initial node's id is `machineId`.
   */
  constructor(place: number, life: number, surroundings: Surroundings, join?: KvNodeOptions['join']) {
    super(`${surroundings.name}-${life}`);
    this.place = place;
    this.#id = join === undefined ? place : 0;
    this.#join = join;
    this.#in = surroundings;
    this.holdings = new Holdings(this, surroundings.watch);
    const { limits, storage } = surroundings.options;
    this.bounds = { ...DEFAULT_NODE_LIMITS, ...STORAGE_DEFAULTS, ...limits, ...storage };
  }

  /** The node id. Zero until a joining node has been added to the cluster. */
  get id(): number {
    return this.#id;
  }

  get isNewcomer(): boolean {
    return this.#join !== undefined;
  }

  /** While true, the disk makes no progress. */
  get stalled(): boolean {
    return this.#stalled;
  }

  set stalled(stalled: boolean) {
    if (stalled === this.#stalled) return;
    this.#stalled = stalled;
    this.#work();
  }

  /** The node's multi-Raft layer. Null while the node is down or has failed. */
  get host(): MultiRaft<PendingRequest> | null {
    return this.events?.multiRaft ?? null;
  }

  /** The receiver of the node's peer network events. */
  get events(): PeerEvents<PendingRequest> | null {
    return (this.endpoint?.handler ?? null) as PeerEvents<PendingRequest> | null;
  }

  get raft(): RaftNode | null {
    return this.host?.group.raft ?? null;
  }

  get running(): boolean {
    return this.node !== null && this.failed === null;
  }

  /** Starts the process. If KvNode.open() fails, rejects with its error and leaves the node down. */
  async start(): Promise<void> {
    const { time, watch, rateOf } = this.#in;
    const clock = new ProcessClock(time, rateOf(this.id));
    clock.onRun = () => watch.touched?.(this);
    this.clock = clock;
    this.failed = null;
    try {
      this.node = await this.#openNode(clock);
    } catch (error) {
      clock.end();
      this.storage = null;
      throw error;
    }
    this.node.events.on('failed', (failure) => {
      this.failed = failure;
    });
  }

  #openNode(clock: ProcessClock): Promise<KvNode> {
    const { hub, random, ids, options } = this.#in;
    const peers = Object.fromEntries(ids.map((peer) => [peer, `replica-${peer}:2470`]));
    const origin =
      this.#join === undefined
        ? { id: this.id, peers }
        : { join: this.#join, peerListen: `replica-${this.place}:2470` };
    return KvNode.open({
      dir: `/replica-${this.place}`, // appears in messages to peers, so it must be deterministic
      ...origin,
      clientAddress: clientAddressOf(this.place),
      logger: this.#logger(),
      ...options,
      environment: {
        clock,
        random,
        build: this.build,
        network: (id) => {
          this.#id = id;
          this.endpoint = hub.endpoint(id, clock);
          return this.endpoint;
        },
        openStorage: (o) => this.#open(o),
      },
    });
  }

  async #open(o: StorageOptions): Promise<Storage> {
    const { random, watch, sessionsMax } = this.#in;
    if (sessionsMax !== undefined) setMemoryDiskSessionLimit(this.memory, sessionsMax);
    const entropy = Array.from({ length: 64 }, () => Math.floor(random() * 16).toString(16)).join('');
    const inner = await openStorage({ ...o, mode: 'stepped', memoryDisk: this.memory, entropy });
    this.opened(inner);
    const storage = new WatchedStorage(inner, this.holdings, {
      records: (slab, start, end) => watch.records?.(slab, start, end),
      busy: () => this.#work(),
    });
    this.storage = storage;
    this.#drive = new StorageDriver(storage, this.#in.time, {
      isOpen: () => this.storage === storage,
      isStalled: () => this.stalled,
      stepDurationMs: () => this.#in.diskMs(this.id) * this.slowness,
      onProgress: () => this.clock?.poll(o.onProgress),
    });
    return storage;
  }

  #work(): void {
    this.#drive?.work();
  }

  resume(): void {
    this.clock?.resume();
    if (this.endpoint?.handler != null) this.#in.hub.join(this.endpoint);
  }

  /** Simulates a power failure: unsynced writes are lost or torn. */
  async crash(): Promise<void> {
    const { node, storage, clock } = this;
    this.node = null;
    this.storage = null;
    clock?.end();
    storage?.crash(Math.floor(this.#in.random() * 0x1_0000_0000));
    await node?.close({ transferLeadership: false });
  }

  /** Stops the process as gracefully as its state allows. The machine keeps running, so unsynced writes survive. */
  async stop(): Promise<void> {
    const { node, clock } = this;
    this.node = null;
    const closing = node?.close({ transferLeadership: false }); // sends the last responses before the process ends
    this.#in.watch.stopping?.(this);
    clock?.end();
    await closing;
    this.storage = null;
  }

  override limit(bytes: number): void {
    super.limit(bytes);
    this.#work();
  }

  /** Returns whether each of `others` would detect a rollback to the saved copy, even after a crash. */
  isMissedBy(others: readonly Replica[]): boolean {
    return this.isMissedOn(this.id, others);
  }

  /**
   * Whether the node started normally although entries that it needs are corrupt. Corruption in files that hold only
   * compacted entries does not count.
   */
  get overlooksRot(): boolean {
    const last = parseRot(this.rotten)?.lastIndex ?? 0;
    return last > (this.storage?.log.compactedIndex(META_GROUP) ?? last);
  }

  /** Updates the repair state after corruption or a rollback. Returns true if log repair has just finished. */
  noteRepair(): boolean {
    const isDamaged = this.host?.isRepairingLog;
    if (isDamaged === true) this.unaware = false;
    if (!this.repairing || this.unaware || isDamaged !== false) return false;
    this.repaired();
    return true;
  }

  #logger(): Logger {
    const line =
      (level: string) =>
      (message: string, fields: Readonly<Record<string, unknown>> = {}) => {
        const told = `${this.#in.time.now().toFixed(1)} ${level} ${message} ${JSON.stringify(fields, withMessages)}`;
        this.log.push(told);
        if (this.log.length > LINES_KEPT) this.log.shift();
        this.#in.watch.log?.(this, told, fields);
      };
    return { debug: line('debug'), info: line('info'), warn: line('warn'), error: line('error') };
  }
}

/** A JSON replacer that writes an Error as its message. By default an Error's message is omitted. */
function withMessages(_: string, value: unknown): unknown {
  return value instanceof Error ? value.message : value;
}

export function clientAddressOf(place: number): string {
  return `replica-${place}:2460`;
}
