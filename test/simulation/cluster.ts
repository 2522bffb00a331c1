// A cluster that runs in one process and in virtual time. Its nodes use the real storage engine in stepped mode, on
// in-memory disks.
import type { KvNode, KvNodeOptions } from '../../ts/kv/replica.js';
import { ProcessClock, VirtualTime } from '../../ts/simulation/virtual-clock.js';
import { MemoryHub } from '../../ts/transport/memory-network.js';
import { Replica, type ReplicaWatch, type Surroundings } from './replica.js';

const MiB = 1024 * 1024;
const SMALL = { segmentBytes: 16 * MiB, tailBytes: 4 * MiB, cacheBytes: 4 * MiB, memtableBytes: 4 * MiB };

export interface ClusterOptions {
  readonly ids: readonly number[];
  readonly random: () => number;
  readonly options?: Partial<KvNodeOptions>;
  readonly sessionsMax?: number;
  readonly rateOf?: (id: number) => number;
  readonly diskMs?: (id: number) => number;
  readonly watch?: ReplicaWatch;
}

let clusters = 0;

export class Cluster implements AsyncDisposable {
  readonly time = new VirtualTime();
  readonly random: () => number;
  readonly hub: MemoryHub;
  #replicas: readonly Replica[];
  #lives = 0;
  readonly #surroundings: Surroundings;

  constructor(o: ClusterOptions) {
    this.random = o.random;
    const clock = new ProcessClock(this.time);
    this.hub = new MemoryHub({ clock, random: this.random, delayMs: 0.2, jitterMs: 1, queueBytesMax: 64 * MiB });
    this.#surroundings = {
      time: this.time,
      hub: this.hub,
      random: this.random,
      ids: o.ids,
      name: `simulation-${process.pid}-${clusters++}`,
      options: { ...o.options, storage: { ...SMALL, ...o.options?.storage } },
      sessionsMax: o.sessionsMax,
      rateOf: o.rateOf ?? (() => 1),
      diskMs: o.diskMs ?? (() => 0.1 + 0.4 * this.random()),
      watch: o.watch ?? {},
    };
    this.#replicas = o.ids.map((id) => new Replica(id, ++this.#lives, this.#surroundings));
  }

  /** The ids of all nodes, including removed ones. A joining node that has no id yet is omitted. */
  get ids(): readonly number[] {
    return this.#replicas.map(({ id }) => id).filter((id) => id !== 0);
  }

  /**
   * Adds a node with an empty disk, which sends a join request when it starts.
   *
   * @param machineId - An unused machine. Default: a new one.
   */
  add(join: NonNullable<KvNodeOptions['join']>, place = this.#places + 1): Replica {
    const replica = new Replica(place, ++this.#lives, this.#surroundings, join);
    this.#replicas = [...this.#replicas, replica];
    return replica;
  }

  get #places(): number {
    return Math.max(...this.#replicas.map(({ place }) => place));
  }

  /** Destroys all nodes and their disks, and creates a new initial cluster on the original machines. */
  async renew(): Promise<void> {
    for (const replica of this.#replicas) await replica.crash();
    for (const replica of this.#replicas) this.retire(replica);
    this.#replicas = this.#surroundings.ids.map((id) => new Replica(id, ++this.#lives, this.#surroundings));
  }

  /** Permanently removes a stopped node and frees its disk. */
  retire(replica: Replica): void {
    this.#replicas = this.#replicas.filter((other) => other !== replica);
    replica.forget();
  }

  get replicas(): readonly Replica[] {
    return this.#replicas;
  }

  /** Returns the node with this id, whether it is running or not. */
  process(id: number): Replica {
    const found = this.#replicas.find((replica) => replica.id === id);
    if (found === undefined) throw new Error(`the cluster has no node ${id}`);
    return found;
  }

  node(id: number): KvNode {
    const { node } = this.process(id);
    if (node === null) throw new Error(`node ${id} is not running`);
    return node;
  }

  start(id: number): Promise<void> {
    return this.process(id).start();
  }

  /** Simulates a power failure: unsynced writes are lost or torn. */
  crash(id: number): Promise<void> {
    return this.process(id).crash();
  }

  /** Replaces the node's disk, so that its next start finds an empty one. */
  wipe(id: number): void {
    this.process(id).wipe();
  }

  /** Returns the id of a meta group leader that a quorum of the running nodes follows, or 0 if there is none. */
  leader(among: readonly number[] = this.ids): number {
    const rafts = among.flatMap((id) => this.process(id).raft ?? []);
    for (const { id, role, term, conf } of rafts) {
      const follows = (elector: number): boolean =>
        rafts.some((other) => other.id === elector && other.leader === id && other.term === term);
      if (role === 'leader' && conf.voteResult(follows) === 'won') return id;
    }
    return 0;
  }

  describe(): string {
    return [...this.replicas]
      .map(({ id, node, log }) => {
        const status = node?.service.status();
        const what = status === undefined ? 'down' : JSON.stringify({ ...status, peers: undefined });
        return `${id}: ${what}\n  ${log.slice(-8).join('\n  ')}`;
      })
      .join('\n');
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const replica of this.replicas) if (replica.node !== null || replica.storage !== null) await replica.crash();
    for (const replica of this.replicas) replica.forget();
  }
}
