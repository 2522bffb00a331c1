// The harness of the multi-shard scenarios: production nodes and clients, in virtual time.
//
// The scenarios derive from the sharding lab of MIT 6.824, in which whole groups of three servers join and leave. Here
// single nodes do: a node joins and then receives replicas, or leaves after its replicas have moved to other nodes.
import assert from 'node:assert/strict';
import type { Configuration } from '../../../ts/client/admin/placement.js';
import { Client, type ClientOptions } from '../../../ts/client/client.js';
import type { KvNodeOptions } from '../../../ts/kv/replica.js';
import { DEFAULT_SERVER_LIMITS, type ServerLimits } from '../../../ts/server/limits.js';
import { Trace } from '../../../ts/simulation/trace.js';
import { ProcessClock } from '../../../ts/simulation/virtual-clock.js';
import { type DeliveryPlan, isRaftFrame } from '../../../ts/transport/memory-network.js';
import { ClientNetwork } from '../../simulation/client-network.js';
import { clientAddressOf } from '../../simulation/replica.js';
import type { Store } from '../../simulation/workload.js';
import { joinBy } from './members.js';
import { until } from './shards.js';
import { Simulation } from './simulation.js';

export interface ShardedOptions {
  readonly seed: number;
  readonly nodes: number;
  /** The split keys, one per character. Default: the odd digits. */
  readonly splits?: string;
  readonly options?: Partial<KvNodeOptions>;
  readonly serverLimits?: Partial<ServerLimits>;
}

export const KEYS = [...'0123456789'];
/** A timeout for calls that must outlast any injected fault. */
export const PATIENCE_MS = 300_000;
const REPLICAS = 3;
/** The placement controller plans at least once within this time. */
const PLAN_MS = 500;

export class ShardedStore implements AsyncDisposable {
  readonly sim: Simulation;
  readonly #network: ClientNetwork;
  readonly #clients: Client[] = [];
  #client: Client | null = null;

  private constructor({ seed, nodes, options = {}, serverLimits }: ShardedOptions) {
    const ids = Array.from({ length: nodes }, (_, i) => i + 1);
    this.sim = new Simulation({ seed, ids, options });
    const { time, random } = this.sim;
    this.#network = new ClientNetwork({
      ...{ time, random, limits: { ...DEFAULT_SERVER_LIMITS, ...serverLimits } },
      trace: new Trace(() => time.now(), null),
      replicas: () => this.sim.replicas,
      watch: { asked: () => undefined, answered: () => undefined },
      latencyMs: () => 0.2 + 0.3 * random(),
      onSettle: () => undefined, // `runUntil` already lets promises settle every millisecond
    });
  }

  /** Starts the nodes, splits the key space, and waits until every shard has its three replicas. */
  static async open(options: ShardedOptions): Promise<ShardedStore> {
    const { splits = '13579' } = options;
    const store = new ShardedStore(options);
    await store.start(...store.sim.ids);
    store.#client = await store.connect();
    for (const key of splits) await store.wait(store.cluster.split(key));
    await store.settled(splits === '' ? options.nodes : Math.min(REPLICAS, options.nodes));
    return store;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    const closing = Promise.all(this.#clients.map((client) => client.close({ timeoutMs: 1 })));
    await this.pass(10);
    await closing;
    await this.sim[Symbol.asyncDispose]();
  }

  // ---- time and randomness

  async pass(ms: number): Promise<void> {
    const end = this.sim.time.now() + ms;
    await this.until(() => this.sim.time.now() >= end, 'time to pass', ms + 1_000);
  }

  until(is: () => boolean, what: string, ms = PATIENCE_MS): Promise<void> {
    return until(this.sim, is, what, ms);
  }

  /** Runs the simulation until `call` settles, and returns its result. */
  async wait<T>(call: Promise<T>, what = 'a response'): Promise<T> {
    let isOver = false;
    const end = (): void => {
      isOver = true;
    };
    call.then(end, end);
    await this.until(() => isOver, what);
    return await call;
  }

  /** Resolves after `ms` of virtual time. Unlike `runFor`, it does not advance the simulation itself. */
  later(ms: number): Promise<void> {
    return new Promise((resolve) => this.sim.time.at(this.sim.time.now() + ms, resolve));
  }

  /** Returns a random integer from 0 to `n` - 1. */
  below(n: number): number {
    return Math.floor(this.sim.random() * n);
  }

  /**
   * While true, 10% of Raft frames are dropped, frames between nodes are delayed by up to 26 ms, Raft frames may be
   * reordered, and client connections are reset at random.
   */
  set unreliable(unreliable: boolean) {
    const { hub } = this.sim;
    const isOn = hub.faultModel !== null;
    hub.faultModel = unreliable ? (_from, _to, frame) => this.#badWeather(frame) : null;
    if (unreliable && !isOn) void this.#breakConnections();
  }

  #badWeather(frame: Uint8Array): DeliveryPlan {
    const delay = 0.2 + 26 * this.sim.random();
    if (!isRaftFrame(frame)) return { delays: [delay], inOrder: true };
    return { delays: this.below(10) === 0 ? [] : [delay], inOrder: false };
  }

  async #breakConnections(): Promise<void> {
    while (this.sim.hub.faultModel !== null) {
      await this.later(this.below(500));
      this.#network.reset(1 + this.below(this.#clients.length));
    }
  }

  // ---- clients

  async connect(options: ClientOptions = {}): Promise<Client> {
    const clock = new ProcessClock(this.sim.time);
    const dial = this.#network.dialOf(this.#clients.length + 1, clock);
    const endpoints = this.sim.replicas.map(({ place }) => clientAddressOf(place));
    const environment = { clock, keepAliveClock: clock, random: this.sim.random, dial };
    const client = await this.wait(Client.connect(endpoints, { timeoutMs: PATIENCE_MS, ...options }, environment));
    this.#clients.push(client);
    return client;
  }

  /** Partitions the clients from all nodes. */
  cutOff(...clients: readonly Client[]): void {
    const ids = clients.map((client) => this.#clients.indexOf(client) + 1);
    for (const { id } of this.sim.replicas) this.#network.cut(id, ids);
  }

  /** Resets the connections of one client. Clients are numbered from 1 in the order of their creation. */
  reset(client: number): void {
    this.#network.reset(client);
  }

  get client(): Client {
    assert.ok(this.#client !== null);
    return this.#client;
  }

  get text(): Store {
    return this.client.as('utf8', 'utf8');
  }

  get cluster(): Client['cluster'] {
    return this.client.cluster;
  }

  // ---- nodes

  async start(...ids: readonly number[]): Promise<void> {
    for (const id of ids) {
      await this.sim.start(id);
      this.#network.started(this.sim.process(id));
    }
  }

  /** Simulates a power failure on each node. */
  async crash(...ids: readonly number[]): Promise<void> {
    for (const id of ids) await this.sim.crash(id);
  }

  /** Joins a new node and returns its id. The placement controller moves replicas to it afterwards. */
  async join(): Promise<number> {
    const id = await joinBy(this.sim, (newcomer) => this.wait(this.cluster.join(newcomer), 'the join response'));
    this.#network.started(this.sim.process(id));
    return id;
  }

  /** Removes the nodes one at a time. Each node is stopped after its replicas have moved to other nodes. */
  async leave(...ids: readonly number[]): Promise<void> {
    for (const id of ids) {
      await this.wait(this.cluster.remove(id), `node ${id} to be removed`);
      await this.sim.crash(id);
    }
  }

  // ---- shards

  /** Returns the shard configuration with the number `at`, or the current one. */
  query(at?: number): Promise<Configuration> {
    return this.wait(this.cluster.shards({ at }));
  }

  /** Waits until every shard has `replicaCount` voters and no learners, and the configuration has stopped changing. */
  async settled(replicas = REPLICAS): Promise<Configuration> {
    const end = this.sim.time.now() + PATIENCE_MS;
    let last = 0;
    for (;;) {
      const found = await this.query();
      const { number, shards } = found;
      const isWhole = shards.every(({ nodes, learners }) => nodes.length === replicas && learners.length === 0);
      if (isWhole && number === last) return found;
      assert.ok(this.sim.time.now() < end, `the placement did not stabilize\n${this.sim.describe()}`);
      last = number;
      await this.pass(PLAN_MS);
    }
  }
}
