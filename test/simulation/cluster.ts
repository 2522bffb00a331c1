// Replicas of one cluster in one process and in virtual time, over the engine that ships, stepped, on disks in memory.
import type { ReplicaNode, ReplicaOptions } from '../../ts/kv/replica.js';
import { ProcessClock, VirtualTime } from '../../ts/simulation/virtual-clock.js';
import { MemoryHub } from '../../ts/transport/memory-network.js';
import { Replica, type ReplicaWatch, type Surroundings } from './replica.js';

const MiB = 1024 * 1024;
const SMALL = { segmentBytes: 16 * MiB, tailBytes: 4 * MiB, cacheBytes: 4 * MiB, memtableBytes: 4 * MiB };

export interface ClusterOptions {
  readonly ids: readonly number[];
  readonly random: () => number;
  readonly options?: Partial<ReplicaOptions>;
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

  /** Of those that belong to it, or did. */
  get ids(): readonly number[] {
    return this.#replicas.map(({ id }) => id).filter((id) => id !== 0);
  }

  /** An empty machine, which asks to join when it is started. @param place - of one that nobody uses; default: another one */
  add(join: NonNullable<ReplicaOptions['join']>, place = this.#places + 1): Replica {
    const replica = new Replica(place, ++this.#lives, this.#surroundings, join);
    this.#replicas = [...this.#replicas, replica];
    return replica;
  }

  get #places(): number {
    return Math.max(...this.#replicas.map(({ place }) => place));
  }

  /** All are gone, with their disks: others take the places where the first ones began. */
  async renew(): Promise<void> {
    for (const replica of this.#replicas) await replica.crash();
    for (const replica of this.#replicas) this.retire(replica);
    this.#replicas = this.#surroundings.ids.map((id) => new Replica(id, ++this.#lives, this.#surroundings));
  }

  /** This one is down, and never comes back. */
  retire(replica: Replica): void {
    this.#replicas = this.#replicas.filter((other) => other !== replica);
    replica.forget();
  }

  get replicas(): readonly Replica[] {
    return this.#replicas;
  }

  /** The running process, or what is left of the last one. */
  process(id: number): Replica {
    const found = this.#replicas.find((replica) => replica.id === id);
    if (found === undefined) throw new Error(`no replica ${id}`);
    return found;
  }

  node(id: number): ReplicaNode {
    const { node } = this.process(id);
    if (node === null) throw new Error(`replica ${id} is not running`);
    return node;
  }

  start(id: number): Promise<void> {
    return this.process(id).start();
  }

  /** The power fails: what was not synced is lost or torn. */
  crash(id: number): Promise<void> {
    return this.process(id).crash();
  }

  /** The next start finds an empty disk. */
  wipe(id: number): void {
    this.process(id).wipe();
  }

  /** A leader that enough of the running replicas follow. */
  leader(among: readonly number[] = this.ids): number {
    const rafts = among.flatMap((id) => this.process(id).raft ?? []);
    for (const { id, role, term, conf } of rafts) {
      const follows = (elector: number): boolean =>
        rafts.some((other) => other.id === elector && other.leader === id && other.term === term);
      if (role === 'leader' && conf.verdict(follows) === 'won') return id;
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
