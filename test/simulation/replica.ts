// One replica of a simulated cluster: its process, which comes and goes, on its disk, which stays.
import type { EraftError } from '../../ts/base/errors.js';
import type { Logger } from '../../ts/base/logger.js';
import { BUILD } from '../../ts/base/version.js';
import type { Host } from '../../ts/host/host.js';
import { REPLICA_LIMITS, type ReplicaLimits } from '../../ts/host/options.js';
import type { PeerEvents } from '../../ts/host/peers/events.js';
import type { Pending } from '../../ts/kv/pending.js';
import { ReplicaNode, type ReplicaOptions } from '../../ts/kv/replica.js';
import { DEFAULT_GROUP } from '../../ts/proto/frame.js';
import type { Configuration, RaftNode } from '../../ts/raft/index.js';
import { Drive } from '../../ts/simulation/drive.js';
import { ProcessClock, type VirtualTime } from '../../ts/simulation/virtual-clock.js';
import {
  limitMemorySessions,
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

/** What a replica lives in. */
export interface Surroundings {
  readonly time: VirtualTime;
  readonly hub: MemoryHub;
  readonly random: () => number;
  readonly ids: readonly number[];
  /** Names the disks of this cluster, and is free for others when it is disposed of. */
  readonly name: string;
  readonly options: Partial<ReplicaOptions>;
  /** Sessions of the cluster; undefined: as many as it ships with. */
  readonly sessionsMax?: number | undefined;
  readonly rateOf: (id: number) => number;
  /** From work that is asked of a disk, or a unit of it, to the end of the next unit; ms. */
  readonly diskMs: (id: number) => number;
  /** Somebody who watches; all of it may be left out. */
  readonly watch: ReplicaWatch;
}

export interface ReplicaWatch extends HoldingsWatch {
  /** Something of this replica happens now. */
  touched?(replica: Replica): void;
  /** Records that some replica is going to submit, valid during the call. */
  records?(slab: Uint8Array, start: number, end: number): void;
  /** Its process is about to end in good order, and has answered whom it could. */
  stopping?(replica: Replica): void;
  log?(replica: Replica, line: string, fields: Readonly<Record<string, unknown>>): void;
}

const LINES_KEPT = 200;

export class Replica extends Disk {
  /** The machine that it runs on, by which others find it: one after the other may run there. */
  readonly place: number;
  node: ReplicaNode | null = null;
  storage: Storage | null = null;
  clock: ProcessClock | null = null;
  endpoint: MemoryNetwork | null = null;
  build = BUILD; // the version of eraft that its next process has
  /** Each unit of work takes so many times as long. */
  slowness = 1;
  failed: EraftError | null = null;
  /** Who belongs to the cluster, as it knew last. */
  conf: Configuration | null = null;
  /** Not over yet. One that joins waits for the cluster, and time goes on. */
  opening: Promise<void> | null = null;
  /** It has voted or acknowledged, or may have. */
  hasBeenMember = false;
  readonly log: string[] = [];
  override readonly holdings: Holdings;
  /** What it may hold at most. */
  readonly bounds: ReplicaLimits & StorageTuning;
  readonly #in: Surroundings;
  readonly #join: ReplicaOptions['join'];
  #id: number;
  #stalled = false;
  #drive: Drive | null = null;

  /**
   * @param life - how many replicas the cluster has had, this one included
   * @param join - of one that comes later, and is told its id then; the others begin together, each with the id of its place
   */
  constructor(place: number, life: number, surroundings: Surroundings, join?: ReplicaOptions['join']) {
    super(`${surroundings.name}-${life}`);
    this.place = place;
    this.#id = join === undefined ? place : 0;
    this.#join = join;
    this.#in = surroundings;
    this.holdings = new Holdings(this, surroundings.watch);
    const { limits, storage } = surroundings.options;
    this.bounds = { ...REPLICA_LIMITS, ...STORAGE_DEFAULTS, ...limits, ...storage };
  }

  /** 0: the cluster has not taken it in yet. */
  get id(): number {
    return this.#id;
  }

  get isNewcomer(): boolean {
    return this.#join !== undefined;
  }

  /** The disk does nothing while it is true. */
  get stalled(): boolean {
    return this.#stalled;
  }

  set stalled(stalled: boolean) {
    if (stalled === this.#stalled) return;
    this.#stalled = stalled;
    this.#work();
  }

  /** What decides: null while the replica is down, or has failed. */
  get host(): Host<Pending> | null {
    return this.events?.host ?? null;
  }

  /** What its network tells. */
  get events(): PeerEvents<Pending> | null {
    return (this.endpoint?.host ?? null) as PeerEvents<Pending> | null;
  }

  get raft(): RaftNode | null {
    return this.host?.group.node ?? null;
  }

  get running(): boolean {
    return this.node !== null && this.failed === null;
  }

  /** @throws EraftError (rejects) what ReplicaNode.open throws; it is down then */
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

  #openNode(clock: ProcessClock): Promise<ReplicaNode> {
    const { hub, random, ids, options } = this.#in;
    const peers = Object.fromEntries(ids.map((peer) => [peer, `replica-${peer}:2470`]));
    const origin =
      this.#join === undefined
        ? { id: this.id, peers }
        : { join: this.#join, peerListen: `replica-${this.place}:2470` };
    return ReplicaNode.open({
      dir: `/replica-${this.place}`, // stands in messages that others see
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
    if (sessionsMax !== undefined) limitMemorySessions(this.memory, sessionsMax);
    const entropy = Array.from({ length: 64 }, () => Math.floor(random() * 16).toString(16)).join('');
    const inner = await openStorage({ ...o, mode: 'stepped', memory: this.memory, entropy });
    this.opened(inner);
    const storage = new WatchedStorage(inner, this.holdings, {
      records: (slab, start, end) => watch.records?.(slab, start, end),
      busy: () => this.#work(),
    });
    this.storage = storage;
    this.#drive = new Drive(storage, this.#in.time, {
      isOpen: () => this.storage === storage,
      isStalled: () => this.stalled,
      unitMs: () => this.#in.diskMs(this.id) * this.slowness,
      onProgress: () => this.clock?.poll(o.onProgress),
    });
    return storage;
  }

  #work(): void {
    this.#drive?.work();
  }

  resume(): void {
    this.clock?.resume();
    if (this.endpoint?.host != null) this.#in.hub.join(this.endpoint);
  }

  /** The power fails: what was not synced is lost or torn. */
  async crash(): Promise<void> {
    const { node, storage, clock } = this;
    this.node = null;
    this.storage = null;
    clock?.end();
    storage?.crash(Math.floor(this.#in.random() * 0x1_0000_0000));
    await node?.close({ handOver: false });
  }

  /** The process ends in good order, or as well as it can after a failure: the machine goes on. */
  async stop(): Promise<void> {
    const { node, clock } = this;
    this.node = null;
    const closing = node?.close({ handOver: false }); // answers whom it can before the process ends
    this.#in.watch.stopping?.(this);
    clock?.end();
    await closing;
    this.storage = null;
  }

  override limit(bytes: number): void {
    super.limit(bytes);
    this.#work();
  }

  /** Would each of these miss something in the copy of its folder, whatever happens to them now? */
  isMissedBy(others: readonly Replica[]): boolean {
    return this.isMissedOn(this.id, others);
  }

  /** Does it go on as if nothing was wrong, without entries that have rotted? It may hold files that it had given up before. */
  get overlooksRot(): boolean {
    const last = parseRot(this.rotten)?.lastIndex ?? 0;
    return last > (this.storage?.log.compacted(DEFAULT_GROUP) ?? last);
  }

  /** Its folder was an older copy, or damaged. Returns whether it has been given everything back just now. */
  noteRepair(): boolean {
    const isDamaged = this.host?.logDamaged;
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

/** Errors say nothing of their message in JSON. */
function withMessages(_: string, value: unknown): unknown {
  return value instanceof Error ? value.message : value;
}

export function clientAddressOf(place: number): string {
  return `replica-${place}:2460`;
}
