import { randomUUID } from 'node:crypto';
import { EraftError } from '../base/errors.js';
import { KiB, MiB } from '../base/limits.js';
import { StateMachineRuntime } from '../engine/engine.js';
import { CHUNKS_IN_FLIGHT_MAX } from '../engine/snapshots.js';
import { KvNode, type KvNodeOptions } from '../kv/replica.js';
import { deleteMemoryDisk, openStorage, type Storage, type StorageOptions } from '../storage/index.js';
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

/** The options with which a node forms or joins its cluster. */
export type Origin = Pick<KvNodeOptions, 'id' | 'peers' | 'join' | 'peerListen'>;

interface Process {
  readonly clock: ProcessClock;
  readonly node: KvNode;
  readonly engine: StateMachineRuntime;
  readonly subject: Subject;
}

/** One simulated node: an in-memory disk that survives crashes, and a process that can be crashed and restarted. */
export class Computer {
  /** The node id. Zero until the node has joined. */
  id = 0;
  process: Process | null = null;
  /** True while the node's disk makes no progress. */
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
    const node = await KvNode.open({
      ...this.#origin,
      ...small(world.settings.commandBytesMax),
      environment: { clock, random, network, openStorage: (o) => this.#open(o, clock) },
    });
    const stateMachine = new Observed(world, this.#referee, `replica ${this.id}`);
    const engine = new StateMachineRuntime(node, {
      ...{ stateMachine, clock, keepAliveClock: clock, random },
      ...{ timeoutMs: TIMEOUT_MS, snapshotAfterBytes: 2 * KiB, chunkBytes: CHUNK_BYTES },
      onFailed: (error) => world.spawn(this.#onFailed(error, clock)),
      onSnapshotFailed: () => undefined, // `ObservedMachine` reports the failures that the application causes
    });
    world.trace.note(`replica ${this.id} starts`);
    this.process = { clock, node, engine, subject: stateMachine.subject };
    engine.rebuilt.catch(() => undefined); // reported through `onFailed`
    this.#load.begin(engine, clock);
  }

  /** Resumes the process after a pause. */
  resume(): void {
    this.process?.clock.resume();
    if (this.process !== null && this.#network?.handler != null) this.#world.hub.join(this.#network);
  }

  /** Simulates a power failure. Writes that were not synced are lost or torn. */
  async crash(): Promise<void> {
    const [process, storage] = [this.process, this.#storage];
    this.process = null;
    this.#storage = null;
    this.#world.counts.transfers += process?.node.metrics().snapshotsInstalled ?? 0;
    process?.clock.end();
    storage?.crash(this.#world.chance.seed());
    await this.#world.outside(async () => await (process?.node.close({ transferLeadership: false }) ?? storage?.close()));
  }

  /** Crashes the node and deletes its disk. */
  async scrap(): Promise<void> {
    await this.crash();
    deleteMemoryDisk(this.#memory);
  }

  async #open(options: StorageOptions, clock: ProcessClock): Promise<Storage> {
    const { chance, time } = this.#world;
    const stepped = { ...options, mode: 'stepped', memoryDisk: this.#memory, entropy: chance.hex(64) } as const;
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
    // An exception from `apply` has already ended the run, so ERAFT_CANNOT_APPLY can only come from `restore`.
    const isRestore = EraftError.is(cause) && cause.code === 'ERAFT_CANNOT_APPLY';
    this.#world.fail(isRestore ? 'snapshot' : 'liveness', `replica ${this.id}: ${message}`, cause);
  }
}

/**
 * Returns node options with short timeouts and small files, so that elections and log compaction happen within seconds.
 * Every record fits in half a segment.
 */
function small(commandBytesMax: number): KvNodeOptions {
  const frameBytes = COMMANDS_IN_FLIGHT_MAX * commandBytesMax + CHUNKS_IN_FLIGHT_MAX * CHUNK_BYTES + KiB;
  const segmentBytes = Math.min(16 * MiB, 2 ** Math.ceil(Math.log2(2 * FRAMES_OF_A_RECORD * frameBytes)));
  return {
    dir: '/replica',
    kind: 'engine',
    electionTimeoutMs: 250,
    heartbeatIntervalMs: 50,
    // The memtable is large enough never to fill, because RocksDB would then flush at a nondeterministic time.
    storage: { segmentBytes, flushLogBytes: 16 * KiB, cacheBytes: MiB, memtableBytes: 32 * MiB, directIo: false },
    limits: { maxLogBytes: 1, trailingLogBytes: 1, proposalFramesMax: FRAMES_OF_A_RECORD },
  };
}
