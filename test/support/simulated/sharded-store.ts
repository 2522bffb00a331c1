// The harness of the scenarios with shards: nodes and clients that ship, in virtual time.
//
// What the scenarios go back to had groups of three servers, which joined and left, and took shards along. Here a node joins and takes
// its share, or leaves when its shards live elsewhere.
import assert from 'node:assert/strict';
import type { Configuration } from '../../../ts/client/admin/placement.js';
import { Client, type ClientOptions } from '../../../ts/client/client.js';
import type { ReplicaOptions } from '../../../ts/kv/replica.js';
import { SERVER_LIMITS, type ServerLimits } from '../../../ts/server/limits.js';
import { Trace } from '../../../ts/simulation/trace.js';
import { ProcessClock } from '../../../ts/simulation/virtual-clock.js';
import { type Fate, isRaftFrame } from '../../../ts/transport/memory-network.js';
import { ClientNetwork } from '../../simulation/client-network.js';
import { clientAddressOf } from '../../simulation/replica.js';
import type { Store } from '../../simulation/workload.js';
import { joinBy } from './members.js';
import { until } from './shards.js';
import { Simulation } from './simulation.js';

export interface ShardedOptions {
  readonly seed: number;
  readonly nodes: number;
  /** Where shards begin, besides the first one. Default: at each odd digit. */
  readonly splits?: string;
  readonly options?: Partial<ReplicaOptions>;
  readonly serverLimits?: Partial<ServerLimits>;
}

export const KEYS = [...'0123456789'];
/** Of calls that are to wait for whatever happens. */
export const PATIENCE_MS = 300_000;
const REPLICAS = 3;
/** Within this time it is planned anew where shards live. */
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
      ...{ time, random, limits: { ...SERVER_LIMITS, ...serverLimits } },
      trace: new Trace(() => time.now(), null),
      replicas: () => this.sim.replicas,
      watch: { asked: () => undefined, answered: () => undefined },
      latencyMs: () => 0.2 + 0.3 * random(),
      onSettle: () => undefined, // `until` lets promises settle in each millisecond
    });
  }

  /** Nodes that have several shards, each on three of them. */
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

  // ---- time and chance

  async pass(ms: number): Promise<void> {
    const end = this.sim.time.now() + ms;
    await this.until(() => this.sim.time.now() >= end, 'some time', ms + 1_000);
  }

  until(is: () => boolean, what: string, ms = PATIENCE_MS): Promise<void> {
    return until(this.sim, is, what, ms);
  }

  /** Lets time pass until the call is answered. */
  async wait<T>(call: Promise<T>, what = 'an answer'): Promise<T> {
    let isOver = false;
    const end = (): void => {
      isOver = true;
    };
    call.then(end, end);
    await this.until(() => isOver, what);
    return await call;
  }

  later(ms: number): Promise<void> {
    return new Promise((resolve) => this.sim.time.at(this.sim.time.now() + ms, resolve));
  }

  /** An integer from 0 to `n` - 1. */
  below(n: number): number {
    return Math.floor(this.sim.random() * n);
  }

  /** One message in ten between nodes is lost, and each takes up to 26 ms more and may overtake others; connections of clients break. */
  set unreliable(unreliable: boolean) {
    const { hub } = this.sim;
    const isOn = hub.weather !== null;
    hub.weather = unreliable ? (_from, _to, frame) => this.#badWeather(frame) : null;
    if (unreliable && !isOn) void this.#breakConnections();
  }

  #badWeather(frame: Uint8Array): Fate {
    const delay = 0.2 + 26 * this.sim.random();
    if (!isRaftFrame(frame)) return { delays: [delay], inOrder: true };
    return { delays: this.below(10) === 0 ? [] : [delay], inOrder: false };
  }

  async #breakConnections(): Promise<void> {
    while (this.sim.hub.weather !== null) {
      await this.later(this.below(500));
      this.#network.reset(1 + this.below(this.#clients.length));
    }
  }

  // ---- clients

  async connect(options: ClientOptions = {}): Promise<Client> {
    const clock = new ProcessClock(this.sim.time);
    const dial = this.#network.dialOf(this.#clients.length + 1, clock);
    const endpoints = this.sim.replicas.map(({ place }) => clientAddressOf(place));
    const environment = { clock, deadlines: clock, random: this.sim.random, dial };
    const client = await this.wait(Client.connect(endpoints, { timeoutMs: PATIENCE_MS, ...options }, environment));
    this.#clients.push(client);
    return client;
  }

  /** They reach no node any more. */
  cutOff(...clients: readonly Client[]): void {
    const ids = clients.map((client) => this.#clients.indexOf(client) + 1);
    for (const { id } of this.sim.replicas) this.#network.cut(id, ids);
  }

  /** Breaks the connections of the client that was made as this one, from 1 on. */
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

  /** The power fails. */
  async crash(...ids: readonly number[]): Promise<void> {
    for (const id of ids) await this.sim.crash(id);
  }

  /** A new node comes. Shards move to it afterwards. */
  async join(): Promise<number> {
    const id = await joinBy(this.sim, (newcomer) => this.wait(this.cluster.join(newcomer), 'to be taken in'));
    this.#network.started(this.sim.process(id));
    return id;
  }

  /** These nodes leave, one after the other, when their shards live elsewhere; then they are gone. */
  async leave(...ids: readonly number[]): Promise<void> {
    for (const id of ids) {
      await this.wait(this.cluster.remove(id), `node ${id} to leave`);
      await this.sim.crash(id);
    }
  }

  // ---- shards

  query(at?: number): Promise<Configuration> {
    return this.wait(this.cluster.shards({ at }));
  }

  /** Waits until every shard lives on as many nodes as it should, and none is on its way. */
  async settled(replicas = REPLICAS): Promise<Configuration> {
    const end = this.sim.time.now() + PATIENCE_MS;
    let last = 0;
    for (;;) {
      const found = await this.query();
      const { number, shards } = found;
      const isWhole = shards.every(({ nodes, learners }) => nodes.length === replicas && learners.length === 0);
      if (isWhole && number === last) return found;
      assert.ok(this.sim.time.now() < end, `shards are still on their way\n${this.sim.describe()}`);
      last = number;
      await this.pass(PLAN_MS);
    }
  }
}
