import { randomUUID } from 'node:crypto';
import { EraftError } from '../base/errors.js';
import { KiB, MiB } from '../base/limits.js';
import { Engine } from '../engine/engine.js';
import { CHUNKS_SENT_MAX } from '../engine/snapshots.js';
import { ReplicaNode, type ReplicaOptions } from '../kv/replica.js';
import { forgetMemory, openStorage, type Storage, type StorageOptions } from '../storage/index.js';
import type { MemoryNetwork } from '../transport/memory-network.js';
import { Drive } from './drive.js';
import { COMMANDS_IN_FLIGHT_MAX, type Load } from './load.js';
import { Observed } from './observed.js';
import type { Referee, Subject } from './referee.js';
import { ProcessClock } from './virtual-clock.js';
import type { World } from './world.js';

const CHUNK_BYTES = 2 * KiB;
const FRAMES_OF_A_RECORD = 8;
export const TIMEOUT_MS = 1_000;

/** How it comes to its cluster. */
export type Origin = Pick<ReplicaOptions, 'id' | 'peers' | 'join' | 'peerListen'>;

interface Process {
  readonly clock: ProcessClock;
  readonly node: ReplicaNode;
  readonly engine: Engine;
  readonly subject: Subject;
}

/** A disk in memory, which stays, and the process of a replica, which comes and goes. */
export class Computer {
  /** 0: it has not joined yet. */
  id = 0;
  process: Process | null = null;
  /** Its disk does nothing meanwhile. */
  isStalled = false;
  readonly #world: World;
  readonly #referee: Referee;
  readonly #load: Load;
  readonly #origin: Origin;
  readonly #memory = `simulation-${randomUUID()}`;
  #storage: Storage | null = null;
  #network: MemoryNetwork | null = null;

  constructor(world: World, referee: Referee, load: Load, origin: Origin) {
    this.#world = world;
    this.#referee = referee;
    this.#load = load;
    this.#origin = origin;
  }

  async start(): Promise<void> {
    const world = this.#world;
    const random = world.chance.next;
    const clock = new ProcessClock(world.time, world.chance.between(0.95, 1.05));
    const network = (id: number): MemoryNetwork => {
      this.id = id;
      this.#network = world.hub.endpoint(id, clock);
      return this.#network;
    };
    const node = await ReplicaNode.open({
      ...this.#origin,
      ...small(world.settings.commandBytesMax),
      environment: { clock, random, network, openStorage: (o) => this.#open(o, clock) },
    });
    const stateMachine = new Observed(world, this.#referee, `replica ${this.id}`);
    const engine = new Engine(node, {
      ...{ stateMachine, clock, deadlines: clock, random },
      ...{ timeoutMs: TIMEOUT_MS, snapshotAfterBytes: 2 * KiB, chunkBytes: CHUNK_BYTES },
      onFailed: (error) => world.spawn(this.#onFailed(error, clock)),
      onSnapshotFailed: () => undefined, // those of the user's making are reported by `Observed`
    });
    world.trace.note(`replica ${this.id} starts`);
    this.process = { clock, node, engine, subject: stateMachine.subject };
    engine.rebuilt.catch(() => undefined); // `onFailed` hears of it
    this.#load.begin(engine, clock);
  }

  /** After a pause. */
  resume(): void {
    this.process?.clock.resume();
    if (this.process !== null && this.#network?.host != null) this.#world.hub.join(this.#network);
  }

  /** The power fails: what was not synced is lost or torn. */
  async crash(): Promise<void> {
    const [process, storage] = [this.process, this.#storage];
    this.process = null;
    this.#storage = null;
    this.#world.counts.transfers += process?.node.metrics().snapshotsInstalled ?? 0;
    process?.clock.end();
    storage?.crash(this.#world.chance.seed());
    await this.#world.outside(async () => await (process?.node.close({ handOver: false }) ?? storage?.close()));
  }

  /** It never comes back. */
  async scrap(): Promise<void> {
    await this.crash();
    forgetMemory(this.#memory);
  }

  async #open(options: StorageOptions, clock: ProcessClock): Promise<Storage> {
    const { chance, time } = this.#world;
    const stepped = { ...options, mode: 'stepped', memory: this.#memory, entropy: chance.hex(64) } as const;
    const storage = await this.#world.outside(() => openStorage(stepped));
    this.#storage = storage;
    const drive = new Drive(storage, time, {
      isOpen: () => this.#storage === storage,
      isStalled: () => this.isStalled,
      unitMs: () => chance.between(0.1, 1),
      onProgress: () => clock.poll(options.onProgress),
    });
    clock.onRun = () => drive.work();
    return storage;
  }

  async #onFailed({ message, cause }: EraftError, clock: ProcessClock): Promise<void> {
    if (clock.ended) return;
    // What `apply` throws has ended the run before.
    const isRestore = EraftError.is(cause) && cause.code === 'ERAFT_CANNOT_APPLY';
    this.#world.fail(isRestore ? 'snapshot' : 'liveness', `replica ${this.id}: ${message}`, cause);
  }
}

/** Short times and small files, so that seconds are enough for elections and a log that is cut. Half a file holds any record. */
function small(commandBytesMax: number): ReplicaOptions {
  const frameBytes = COMMANDS_IN_FLIGHT_MAX * commandBytesMax + CHUNKS_SENT_MAX * CHUNK_BYTES + KiB;
  const segmentBytes = Math.min(16 * MiB, 2 ** Math.ceil(Math.log2(2 * FRAMES_OF_A_RECORD * frameBytes)));
  return {
    dir: '/replica',
    kind: 'engine',
    electionTimeoutMs: 250,
    heartbeatIntervalMs: 50,
    // The memtable is never full by itself: RocksDB would flush when its threads like.
    storage: { segmentBytes, flushLogBytes: 16 * KiB, cacheBytes: MiB, memtableBytes: 32 * MiB, directIo: false },
    limits: { maxLogBytes: 1, trailingLogBytes: 1, proposalFramesMax: FRAMES_OF_A_RECORD },
  };
}
