// A cluster that runs in one process and in virtual time. Its nodes use the real storage engine on in-memory disks, in
// stepped mode: the engine has no threads, and the simulator triggers each unit of its work.
import type { KvNode, KvNodeOptions } from '../../ts/kv/kv-node.js';
import { ProcessClock, VirtualTime } from '../../ts/simulation/virtual-clock.js';
import { MemoryHub } from '../../ts/transport/memory-network.js';
import { type NodeEnvironment, type NodeObserver, SimulatedNode } from './node.js';

const MiB = 1024 * 1024;
/** Small WAL segments and caches, so that many nodes fit in one process. */
const SMALL_STORAGE = { segmentBytes: 16 * MiB, tailBytes: 4 * MiB, cacheBytes: 4 * MiB, memtableBytes: 4 * MiB };

export interface ClusterOptions {
  /** The node ids of the initial cluster. */
  readonly ids: readonly number[];
  readonly random: () => number;
  readonly options?: Partial<KvNodeOptions>;
  /** Returns the labels of the node on a machine. Default: none. */
  readonly labelsOf?: NodeEnvironment['labelsOf'] | undefined;
  /** The maximum number of client sessions, which deduplicate retried writes. */
  readonly sessionsMax?: number;
  /** Returns the speed of a node's clock relative to virtual time. Default: 1. */
  readonly clockRateOf?: (id: number) => number;
  /** Returns a random duration, in ms, for one unit of disk work on a node. */
  readonly diskMs?: (id: number) => number;
  readonly bulkDelayMs?: NodeEnvironment['bulkDelayMs'];
  readonly observer?: NodeObserver;
}

let clusterCount = 0;

export class Cluster implements AsyncDisposable {
  readonly time = new VirtualTime();
  readonly random: () => number;
  /** The in-memory network between the nodes. */
  readonly hub: MemoryHub;
  #nodes: readonly SimulatedNode[];
  #nodesCreated = 0;
  readonly #environment: NodeEnvironment;

  constructor(config: ClusterOptions) {
    this.random = config.random;
    const clock = new ProcessClock(this.time);
    this.hub = new MemoryHub({ clock, random: this.random, delayMs: 0.2, jitterMs: 1, queueBytesMax: 64 * MiB });
    this.#environment = {
      time: this.time,
      hub: this.hub,
      random: this.random,
      ids: config.ids,
      name: `simulation-${process.pid}-${clusterCount++}`,
      options: { ...config.options, storage: { ...SMALL_STORAGE, ...config.options?.storage } },
      labelsOf: config.labelsOf ?? (() => ({})),
      sessionsMax: config.sessionsMax,
      clockRateOf: config.clockRateOf ?? (() => 1),
      diskMs: config.diskMs ?? (() => 0.1 + 0.4 * this.random()),
      bulkDelayMs: config.bulkDelayMs ?? (() => 0),
      observer: config.observer ?? {},
    };
    this.#nodes = config.ids.map((id) => new SimulatedNode(id, ++this.#nodesCreated, this.#environment));
  }

  /** The ids of all nodes, including removed ones. A joining node that has no id yet is omitted. */
  get ids(): readonly number[] {
    return this.#nodes.map(({ id }) => id).filter((id) => id !== 0);
  }

  /**
   * Adds a node with an empty disk. It asks to join when it starts, and the cluster then assigns its node id.
   *
   * @param join - Sends the join request to the cluster.
   * @param machineId - An unused id for the node's simulated computer, which determines its addresses.
   */
  addJoiningNode(join: NonNullable<KvNodeOptions['join']>, machineId = this.#lastMachineId + 1): SimulatedNode {
    const node = new SimulatedNode(machineId, ++this.#nodesCreated, this.#environment, join);
    this.#nodes = [...this.#nodes, node];
    return node;
  }

  get #lastMachineId(): number {
    return Math.max(...this.#nodes.map(({ machineId }) => machineId));
  }

  /** Destroys all nodes and their disks, and creates a new initial cluster on the original machines. */
  async recreate(): Promise<void> {
    for (const node of this.#nodes) await node.crash();
    for (const node of this.#nodes) this.discard(node);
    this.#nodes = this.#environment.ids.map((id) => new SimulatedNode(id, ++this.#nodesCreated, this.#environment));
  }

  /** Permanently removes a stopped node and frees its disk. */
  discard(node: SimulatedNode): void {
    this.#nodes = this.#nodes.filter((other) => other !== node);
    node.free();
  }

  get nodes(): readonly SimulatedNode[] {
    return this.#nodes;
  }

  /** Returns the node with this id, whether it is running or not. */
  node(id: number): SimulatedNode {
    const found = this.#nodes.find((node) => node.id === id);
    if (found === undefined) throw new Error(`the cluster has no node ${id}`);
    return found;
  }

  /** Returns the production server object (`KvNode`) that the simulated node runs. Throws if the node is down. */
  kvNode(id: number): KvNode {
    const { kvNode } = this.node(id);
    if (kvNode === null) throw new Error(`node ${id} is not running`);
    return kvNode;
  }

  start(id: number): Promise<void> {
    return this.node(id).start();
  }

  /** Simulates a power failure: unsynced writes are lost or torn. */
  crash(id: number): Promise<void> {
    return this.node(id).crash();
  }

  /** Replaces the node's disk, so that its next start finds an empty one. */
  wipe(id: number): void {
    this.node(id).wipe();
  }

  /**
   * Returns the node that leads the meta group (the Raft group with the cluster's metadata). A leader counts only if a
   * quorum of the running nodes in `among` follows it. Returns 0 if there is no such leader.
   */
  leader(among: readonly number[] = this.ids): number {
    const rafts = among.flatMap((id) => this.node(id).raft ?? []);
    for (const { id, role, term, conf } of rafts) {
      const isFollower = (voter: number): boolean =>
        rafts.some((other) => other.id === voter && other.leader === id && other.term === term);
      if (role === 'leader' && conf.voteResult(isFollower) === 'won') return id;
    }
    return 0;
  }

  /** Returns each node's status and last log lines, for failure messages. */
  describe(): string {
    return [...this.nodes]
      .map(({ id, kvNode, logLines }) => {
        const status = kvNode?.service.status();
        const summary = status === undefined ? 'down' : JSON.stringify({ ...status, peers: undefined });
        return `${id}: ${summary}\n  ${logLines.slice(-8).join('\n  ')}`;
      })
      .join('\n');
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const node of this.nodes) if (node.kvNode !== null || node.storage !== null) await node.crash();
    for (const node of this.nodes) node.free();
  }
}
