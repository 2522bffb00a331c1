// Runs the workload on simulated clients: instances of the real client, and HTTP clients. Each client has several
// callers, and each caller makes one call at a time.
import { EraftError } from '../../ts/base/errors.js';
import { Client } from '../../ts/client/client.js';
import type { Prng } from '../../ts/simulation/chance.js';
import type { Trace } from '../../ts/simulation/trace.js';
import { ProcessClock, type VirtualTime } from '../../ts/simulation/virtual-clock.js';
import type { ClientNetwork } from './client-network.js';
import { HttpClient } from './http-client.js';
import { requestOf } from './http-requests.js';
import type { HistoryRecorder, Input, Output } from './linearizability/history.js';
import type { RunOptions } from './options.js';
import { clientAddressOf } from './replica.js';
import { Finding } from './watch.js';
import { type Memory, recordFailure, revisionIn, type Store, type Task, type Workload } from './workload.js';

export interface CallersOptions {
  readonly options: RunOptions;
  readonly time: VirtualTime;
  readonly chance: Prng;
  readonly network: ClientNetwork;
  readonly workload: Workload;
  /** Returns the history of the current cluster. It changes when the cluster is recreated. */
  readonly history: () => HistoryRecorder;
  readonly trace: Trace;
  readonly ids: readonly number[];
  /** Called when a promise may have settled, so that its continuations run before virtual time advances. */
  readonly onSettle: () => void;
  readonly onAnswered: (input: Input, isHttp: boolean) => void;
  readonly onConnected: (store: Store, clock: ProcessClock) => void;
  readonly onDefect: (error: unknown) => void;
}

const RETRY_MS = 50;
/**
 * Multiplies the think time after a failed call, because calls with unknown outcomes make a history expensive to check.
 */
const DOUBT_TIMES = 5;
/** After this many writes with unknown outcome, a caller whose last call failed only reads until a call succeeds. */
const DOUBTS_MAX = 48;

/** The time that a client has to move from a node without a leader to one that can serve it. */
const SEARCH_MS = 10_000;

/** A caller's id in the history is `clientId * CALLER_IDS_PER_CLIENT + callerIndex`. */
const CALLERS_EACH = 100;

/** A simulated client process. */
interface Asker {
  readonly id: number;
  readonly clock: ProcessClock;
  /** Whether the client can send requests now. */
  readonly ready: boolean;
  connect(): void;
  /**
   * Whether the client discovers nodes that joined later. If not, it uses only the addresses of the initial cluster.
   */
  readonly findsMembers: boolean;
  /** Returns whether the client's protocol can express this request. */
  speaks(task: Task): boolean;
  /** Sends the request. Rejects with an `EraftError` if it fails. */
  perform(task: Task): Promise<Output>;
  close(): Promise<void>;
}

export class Callers {
  readonly #o: CallersOptions;
  readonly #clients: readonly Asker[];
  /** The number of calls in progress. */
  underWay = 0;
  answered = 0;
  refused = 0;
  #doubts = 0;
  stopped = false;

  constructor(o: CallersOptions) {
    this.#o = o;
    const { clients, httpClients } = o.options;
    this.#clients = Array.from({ length: clients + httpClients }, (_, i) =>
      i < clients ? new SimulatedClient(i + 1, o) : new SimulatedHttpClient(i + 1, o),
    );
  }

  get ids(): number[] {
    return this.#clients.map(({ id }) => id);
  }

  start(): void {
    for (const client of this.#clients) client.connect();
    this.begin();
  }

  /** Starts the callers of all clients, each with fresh state. */
  begin(): void {
    this.stopped = false;
    for (const client of this.#clients) {
      for (let lane = 0; lane < this.#o.options.lanes; lane++)
        this.#turn(client, client.id * CALLERS_EACH + lane, { revision: 0 });
    }
  }

  /**
   * Reads all keys through every client.
   *
   * @param isServed - Returns false for a key that is permanently unavailable.
   * @throws Violation (as a rejection) if a client cannot complete the read.
   */
  async readAll(isServed: (key: string) => boolean): Promise<void> {
    const { workload } = this.#o;
    const tasks = workload.keys.every(isServed) ? [workload.readAll()] : workload.readEach(isServed);
    for (const task of tasks) await this.#readBy(task);
  }

  async #readBy(task: Task): Promise<void> {
    for (const client of this.#clients) {
      if (!client.ready || !client.speaks(task)) continue;
      const until = this.#o.time.now() + SEARCH_MS;
      let heard = await this.call(client, client.id * CALLERS_EACH + 99, task);
      while (!heard && client.findsMembers && this.#o.time.now() < until) {
        // a failure may take no virtual time
        await new Promise<void>((resolve) => client.clock.after(RETRY_MS, resolve));
        heard = await this.call(client, client.id * CALLERS_EACH + 99, task);
      }
      if (!heard && client.findsMembers)
        throw new Finding('Liveness', `client ${client.id} cannot read although all faults are healed`);
    }
  }

  async close(): Promise<void> {
    await Promise.all(this.#clients.map((client) => client.close()));
  }

  /** Schedules a caller's next call after a random think time, which is longer if the previous call failed. */
  #turn(client: Asker, caller: number, memory: Memory, answered = true): void {
    const { options, workload, chance } = this.#o;
    client.clock.after(chance.exponential(options.thinkMs * (answered ? 1 : DOUBT_TIMES)), () => {
      if (this.stopped) return;
      if (!client.ready) {
        this.#turn(client, caller, memory);
        return;
      }
      const readsOnly = !answered && this.#doubts >= DOUBTS_MAX;
      let task = workload.next(memory, readsOnly);
      while (!client.speaks(task)) task = workload.next(memory, readsOnly);
      this.call(client, caller, task, memory).then(
        (heard) => this.#turn(client, caller, memory, heard),
        this.#o.onDefect,
      );
    });
  }

  /**
   * Makes one call and records it in the history. Returns whether it succeeded. Rethrows any error but `EraftError`.
   */
  async call(client: Asker, caller: number, task: Task, memory: Memory = { revision: 0 }): Promise<boolean> {
    const { time, trace } = this.#o;
    const history = this.#o.history();
    const op = history.call(caller, task.input, time.now());
    if (trace.write !== null) trace.log(`client ${caller} invokes operation ${op}: ${JSON.stringify(task.input)}`);
    this.underWay++;
    try {
      const output = await client.perform(task);
      history.returned(op, output, time.now());
      memory.revision = Math.max(memory.revision, revisionIn(output));
      this.answered++;
      this.#o.onAnswered(task.input, client instanceof SimulatedHttpClient);
      if (trace.write !== null) trace.log(`client ${caller} completes operation ${op}: ${JSON.stringify(output)}`);
      return true;
    } catch (error) {
      if (!EraftError.is(error)) throw error;
      this.refused++;
      if (recordFailure(history, op, task, error, time.now())) this.#doubts++;
      if (trace.write !== null) trace.log(`client ${caller} fails operation ${op}: ${error.code} ${error.message}`);
      return false;
    } finally {
      this.underWay--;
      trace.recordEvent(`${op} answered`);
    }
  }
}

class SimulatedClient implements Asker {
  readonly findsMembers = true;
  readonly id: number;
  readonly clock: ProcessClock;
  #store: Store | null = null;
  /** The history of the cluster to which the client connected. It identifies that cluster. */
  #met: HistoryRecorder | null = null;
  readonly #o: CallersOptions;
  #client: Client | null = null;
  #closed = false;

  constructor(id: number, o: CallersOptions) {
    this.id = id;
    this.#o = o;
    this.clock = clockOf(o);
  }

  get ready(): boolean {
    return this.#store !== null;
  }

  speaks(): boolean {
    return true;
  }

  async perform(task: Task): Promise<Output> {
    const store = this.#store;
    if (store === null) throw new Error(`client ${this.id} is not connected`);
    try {
      const output = await task.call(store);
      if (this.#o.history() !== this.#met)
        throw new Finding('OneCluster', `client ${this.id} got a response from a recreated cluster without reconnecting`);
      return output;
    } catch (error) {
      if (isOver(error) && this.#store === store) {
        this.#store = null;
        this.connect(); // as docs/api.md recommends
      }
      throw error;
    }
  }

  connect(): void {
    const { network, ids, options, chance, onDefect } = this.#o;
    const endpoints = chance.shuffled(ids).map(clientAddressOf);
    const clientOptions = {
      timeoutMs: options.timeoutMs,
      connectTimeoutMs: 500,
      silenceMs: 200,
      queueCommandsMax: options.clientQueueCommandsMax,
    };
    const { clock } = this;
    const environment = { clock, keepAliveClock: clock, random: chance.next, dial: network.dialOf(this.id, clock) };
    Client.connect(endpoints, clientOptions, environment).then(
      (client) => {
        this.#client = client;
        this.#store = client.as('utf8', 'utf8');
        this.#met = this.#o.history();
        this.#o.onConnected(this.#store, clock);
      },
      (error: unknown) => {
        if (!EraftError.is(error)) onDefect(error);
        else if (!this.#closed) this.clock.after(RETRY_MS, () => this.connect());
      },
    );
  }

  async close(): Promise<void> {
    this.#closed = true;
    await this.#client?.close({ timeoutMs: 1 });
  }
}

class SimulatedHttpClient implements Asker {
  readonly findsMembers = false;
  readonly id: number;
  readonly clock: ProcessClock;
  readonly ready = true;
  readonly #client: HttpClient;

  constructor(id: number, o: CallersOptions) {
    const { network, chance, ids, options } = o;
    this.id = id;
    this.clock = clockOf(o);
    const addresses = ids.map(clientAddressOf);
    const { timeoutMs } = options;
    this.#client = new HttpClient({ id, clock: this.clock, network, chance, addresses, timeoutMs });
  }

  connect(): void {}

  speaks({ input }: Task): boolean {
    return requestOf(input) !== null;
  }

  perform({ input }: Task): Promise<Output> {
    return this.#client.call(input);
  }

  async close(): Promise<void> {}
}

/** Returns whether the error means that the client's cluster was replaced by another one. */
function isOver(error: unknown): boolean {
  return EraftError.is(error) && error.code === 'ERAFT_WRONG_CLUSTER';
}

function clockOf({ time, chance, options, onSettle }: CallersOptions): ProcessClock {
  const clock = new ProcessClock(time, 1 + options.drift * (2 * chance.next() - 1));
  clock.onRun = onSettle;
  return clock;
}
