// Runs the workload on simulated clients: instances of the real client, and HTTP clients. Each client has several
// callers, which are loops that make one call at a time. Every call is recorded in a history for the linearizability
// check.
import { EraftError } from '../../ts/base/errors.js';
import { Client } from '../../ts/client/client.js';
import type { Prng } from '../../ts/simulation/prng.js';
import type { Trace } from '../../ts/simulation/trace.js';
import { ProcessClock, type VirtualTime } from '../../ts/simulation/virtual-clock.js';
import { CallbackTransaction } from './callback-transaction.js';
import type { ClientNetwork } from './client-network.js';
import { HttpClient } from './http-client.js';
import { toHttpRequest } from './http-requests.js';
import { Violation } from './invariant-checker.js';
import type { HistoryRecorder, Output } from './linearizability/history.js';
import { clientAddressOf } from './node.js';
import { ROOT_TOKEN } from './node-options.js';
import type { RunOptions } from './run-options.js';
import {
  type CallerState,
  maxRevisionOf,
  recordFailure,
  type Store,
  type Workload,
  type WorkloadRequest,
} from './workload.js';

export interface WorkloadRunnerDeps {
  readonly options: RunOptions;
  readonly time: VirtualTime;
  readonly prng: Prng;
  readonly network: ClientNetwork;
  readonly workload: Workload;
  /**
   * Returns the history of the current cluster. A run may delete the cluster and create a new one at the same
   * addresses, which starts a new history.
   */
  readonly history: () => HistoryRecorder;
  readonly trace: Trace;
  readonly nodeIds: readonly number[];
  readonly onSuccess: (request: WorkloadRequest, isHttp: boolean) => void;
  /** Called when a real client has connected, with its key-value interface and its process's clock. */
  readonly onConnected: (store: Store, clock: ProcessClock) => void;
  readonly onUnexpectedError: (error: unknown) => void;
}

const RETRY_MS = 50;
/**
 * Multiplies the pause after a failed call. This limits the calls with unknown outcome, which make a history expensive
 * to check.
 */
const BACKOFF_FACTOR = 5;
/** Far below the liveness timeout, within which some call must succeed. */
const PAUSE_MS_MAX = 10_000;
/**
 * Once the run has this many writes with unknown outcome, a caller whose last call failed sends only reads, until a
 * read succeeds.
 */
const UNKNOWN_WRITES_MAX = 48;

/**
 * In the reads at the end of a run, the time that a client has to move from a node without a leader to one that can
 * serve it.
 */
const FIND_LEADER_TIMEOUT_MS = 10_000;

/** A caller's id in the history is `clientId * CALLER_IDS_PER_CLIENT + callerIndex`. */
const CALLER_IDS_PER_CLIENT = 100;
/** The caller index of the reads at the end of a run. */
const FINAL_READ_CALLER = 99;

/** A simulated client process. */
interface WorkloadClient {
  readonly id: number;
  readonly clock: ProcessClock;
  /** Whether the client can send requests now. */
  readonly ready: boolean;
  connect(): void;
  /**
   * Whether the client discovers nodes that joined later. If not, it uses only the addresses of the initial cluster.
   */
  readonly discoversNodes: boolean;
  /** Returns whether the client's protocol can express this request. */
  supports(request: WorkloadRequest): boolean;
  /** Sends the request. Rejects with an `EraftError` if it fails. */
  perform(request: WorkloadRequest): Promise<Output>;
  close(): Promise<void>;
}

export class WorkloadRunner {
  readonly #deps: WorkloadRunnerDeps;
  readonly #clients: readonly WorkloadClient[];
  /** The number of calls in progress. */
  inFlight = 0;
  succeeded = 0;
  failed = 0;
  #unknownWrites = 0;
  /** Set to stop the callers from making further calls. */
  stopped = false;

  constructor(deps: WorkloadRunnerDeps) {
    this.#deps = deps;
    const { clients, httpClients } = deps.options;
    this.#clients = Array.from({ length: clients + httpClients }, (_, i) =>
      i < clients ? new SimulatedClient(i + 1, deps) : new SimulatedHttpClient(i + 1, deps),
    );
  }

  get clientIds(): number[] {
    return this.#clients.map(({ id }) => id);
  }

  start(): void {
    for (const client of this.#clients) client.connect();
    this.startCallers();
  }

  /** Starts the callers of all clients. The highest revision that each caller has seen starts at 0. */
  startCallers(): void {
    this.stopped = false;
    for (const client of this.#clients) {
      for (let callerIndex = 0; callerIndex < this.#deps.options.callersPerClient; callerIndex++)
        this.#scheduleNextCall(client, client.id * CALLER_IDS_PER_CLIENT + callerIndex, { revision: 0 });
    }
  }

  /**
   * Reads all keys through every client.
   *
   * @param isServed - Returns false for a key that is permanently unavailable.
   * @throws Violation (as a rejection) if a client cannot complete the read.
   */
  async readAll(isServed: (key: string) => boolean): Promise<void> {
    const { workload } = this.#deps;
    const requests = workload.keys.every(isServed) ? [workload.readAll()] : workload.readEach(isServed);
    for (const request of requests) await this.#readFromAllClients(request);
  }

  async #readFromAllClients(request: WorkloadRequest): Promise<void> {
    for (const client of this.#clients) {
      if (!client.ready || !client.supports(request)) continue;
      const deadline = this.#deps.time.now() + FIND_LEADER_TIMEOUT_MS;
      let succeeded = await this.call(client, client.id * CALLER_IDS_PER_CLIENT + FINAL_READ_CALLER, request);
      while (!succeeded && client.discoversNodes && this.#deps.time.now() < deadline) {
        // Wait before retrying, because a failed call may not have advanced virtual time.
        await new Promise<void>((resolve) => client.clock.after(RETRY_MS, resolve));
        succeeded = await this.call(client, client.id * CALLER_IDS_PER_CLIENT + FINAL_READ_CALLER, request);
      }
      // A client that knows only the initial addresses may fail, because all of those nodes may have been removed.
      if (!succeeded && client.discoversNodes)
        throw new Violation('Liveness', `client ${client.id} cannot read although all faults are healed`);
    }
  }

  async close(): Promise<void> {
    await Promise.all(this.#clients.map((client) => client.close()));
  }

  /** Schedules a caller's next call after a random pause, which is longer if the previous call failed. */
  #scheduleNextCall(client: WorkloadClient, caller: number, state: CallerState, succeeded = true): void {
    const { options, workload, prng } = this.#deps;
    // `thinkMs` is the mean pause between a caller's calls.
    const pauseMs = prng.exponential(options.thinkMs * (succeeded ? 1 : BACKOFF_FACTOR));
    client.clock.after(Math.min(pauseMs, PAUSE_MS_MAX), () => {
      if (this.stopped) return;
      if (!client.ready) {
        this.#scheduleNextCall(client, caller, state);
        return;
      }
      const readOnly = !succeeded && this.#unknownWrites >= UNKNOWN_WRITES_MAX;
      let request = workload.next(state, readOnly);
      while (!client.supports(request)) request = workload.next(state, readOnly);
      this.call(client, caller, request, state).then(
        (succeeded) => this.#scheduleNextCall(client, caller, state, succeeded),
        this.#deps.onUnexpectedError,
      );
    });
  }

  /**
   * Makes one call and records it in the history. Returns whether it succeeded. Rethrows any error but `EraftError`.
   */
  async call(
    client: WorkloadClient,
    caller: number,
    request: WorkloadRequest,
    state: CallerState = { revision: 0 },
  ): Promise<boolean> {
    const { time, trace } = this.#deps;
    const history = this.#deps.history();
    const operationId = history.call(caller, request.input, time.now());
    // `trace.write` is null unless a readable log was requested.
    if (trace.write !== null)
      trace.log(`client ${caller} invokes operation ${operationId}: ${JSON.stringify(request.input)}`);
    const amendRequest = (): void => {
      if (!(request instanceof CallbackTransaction)) return;
      history.amend(operationId, request.input);
      if (trace.write !== null) trace.log(`operation ${operationId} amounts to ${JSON.stringify(request.input)}`);
    };
    this.inFlight++;
    try {
      const output = await client.perform(request);
      amendRequest();
      history.returned(operationId, output, time.now());
      state.revision = Math.max(state.revision, maxRevisionOf(output));
      this.succeeded++;
      this.#deps.onSuccess(request, client instanceof SimulatedHttpClient);
      if (trace.write !== null)
        trace.log(`client ${caller} completes operation ${operationId}: ${JSON.stringify(output)}`);
      return true;
    } catch (error) {
      if (!EraftError.is(error)) throw error;
      amendRequest();
      this.failed++;
      // `recordFailure` returns true if the outcome is unknown.
      if (recordFailure(history, operationId, request, error, time.now())) this.#unknownWrites++;
      if (trace.write !== null)
        trace.log(`client ${caller} fails operation ${operationId}: ${error.code} ${error.message}`);
      return false;
    } finally {
      this.inFlight--;
      // Unlike `trace.log`, this adds to the hash that identifies the run.
      trace.recordEvent(`${operationId} answered`);
    }
  }
}

class SimulatedClient implements WorkloadClient {
  readonly discoversNodes = true;
  readonly id: number;
  readonly clock: ProcessClock;
  #store: Store | null = null;
  /**
   * The history that was being recorded when the client connected. A recreated cluster gets a new history, so this
   * identifies the cluster.
   */
  #connectedHistory: HistoryRecorder | null = null;
  readonly #deps: WorkloadRunnerDeps;
  #client: Client | null = null;
  #closed = false;

  constructor(id: number, deps: WorkloadRunnerDeps) {
    this.id = id;
    this.#deps = deps;
    this.clock = createClientClock(deps);
  }

  get ready(): boolean {
    return this.#store !== null;
  }

  supports(): boolean {
    return true;
  }

  async perform(request: WorkloadRequest): Promise<Output> {
    const store = this.#store;
    if (store === null) throw new Error(`client ${this.id} is not connected`);
    try {
      const output = await request.call(store);
      if (this.#deps.history() !== this.#connectedHistory)
        throw new Violation(
          'OneCluster',
          `client ${this.id} got a response from a recreated cluster without reconnecting`,
        );
      return output;
    } catch (error) {
      if (isWrongCluster(error) && this.#store === store) {
        this.#store = null;
        this.connect(); // reconnect, as an application should
      }
      throw error;
    }
  }

  connect(): void {
    const { network, nodeIds, options, prng, onUnexpectedError } = this.#deps;
    const endpoints = prng.shuffled(nodeIds).map(clientAddressOf);
    const clientOptions = {
      token: ROOT_TOKEN,
      timeoutMs: options.timeoutMs,
      connectTimeoutMs: 500,
      silenceMs: 200, // the idle time after which the client pings its node
      queueCommandsMax: options.clientQueueCommandsMax,
    };
    const { clock } = this;
    // Replaces the client's timers, randomness and sockets with simulated ones.
    const environment = { clock, keepAliveClock: clock, random: prng.next, dial: network.dialerFor(this.id, clock) };
    Client.connect(endpoints, clientOptions, environment).then(
      (client) => {
        this.#client = client;
        this.#store = client.as('utf8', 'utf8');
        this.#connectedHistory = this.#deps.history();
        this.#deps.onConnected(this.#store, clock);
      },
      (error: unknown) => {
        if (!EraftError.is(error)) onUnexpectedError(error);
        else if (!this.#closed) this.clock.after(RETRY_MS, () => this.connect());
      },
    );
  }

  async close(): Promise<void> {
    this.#closed = true;
    await this.#client?.close({ timeoutMs: 1 });
  }
}

class SimulatedHttpClient implements WorkloadClient {
  readonly discoversNodes = false;
  readonly id: number;
  readonly clock: ProcessClock;
  readonly ready = true;
  readonly #client: HttpClient;

  constructor(id: number, deps: WorkloadRunnerDeps) {
    const { network, prng, nodeIds, options } = deps;
    this.id = id;
    this.clock = createClientClock(deps);
    const addresses = nodeIds.map(clientAddressOf);
    const { timeoutMs } = options;
    this.#client = new HttpClient({ id, clock: this.clock, network, prng, addresses, timeoutMs });
  }

  connect(): void {}

  supports(request: WorkloadRequest): boolean {
    return !(request instanceof CallbackTransaction) && toHttpRequest(request.input) !== null;
  }

  perform({ input }: WorkloadRequest): Promise<Output> {
    return this.#client.call(input);
  }

  async close(): Promise<void> {}
}

/** Returns whether the error means that the client's cluster was replaced by another one. */
function isWrongCluster(error: unknown): boolean {
  return EraftError.is(error) && error.code === 'ERAFT_WRONG_CLUSTER';
}

/** Creates the clock of a client process, whose rate is off by a random fraction of up to `options.drift`. */
function createClientClock({ time, prng, options }: WorkloadRunnerDeps): ProcessClock {
  return new ProcessClock(time, 1 + options.drift * (2 * prng.next() - 1));
}
