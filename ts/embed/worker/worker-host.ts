// Runs a Store's node in a worker thread, so that the application and the node cannot stall each other. This file and
// direct-reads.ts are the application's side. The worker's side starts in main.ts, and protocol.ts lists the messages.
import { EventEmitter } from 'node:events';
import { types } from 'node:util';
import type { Worker } from 'node:worker_threads';
import type { Bytes } from '../../base/bytes.js';
import { EraftError } from '../../base/errors.js';
import { keepAlive } from '../../base/keep-alive.js';
import { type Logger, SILENT_LOGGER } from '../../base/logger.js';
import { HTTP_CHANNEL, type TracedRequest } from '../../base/tracing.js';
import { emitSafely, safeLogger } from '../../base/user-callbacks.js';
import { VERSION } from '../../base/version.js';
import { closedError } from '../../client/call.js';
import { LocalTransport } from '../../client/local-transport.js';
import type { CachedValue } from '../../kv/reads/value-lookup.js';
import type { MetricsSnapshot } from '../../kv/status/metrics.js';
import { INITIAL_STATE, type NodeHandleEvents } from '../node-handle.js';
import type { HostOptions, NodeHost } from '../node-host.js';
import { isClustered } from '../options.js';
import type { ServeOptions, ServerHandle } from '../serve.js';
import { DirectReads } from './direct-reads.js';
import { FrameBatcher, framesOf } from './frame-batcher.js';
import {
  type FromWorker,
  type HostCall,
  SLOT,
  type ToWorker,
  UNREAD_BYTES_MAX,
  UNREAD_MESSAGES_MAX,
} from './protocol.js';
import { deserialize, serialize } from './serialize.js';
import { spawnWorker } from './spawn.js';

export class WorkerHost implements NodeHost {
  readonly transport = new LocalTransport(undefined);
  readonly events = new EventEmitter<NodeHandleEvents>();
  /** The worker sends the actual state before `open` resolves. */
  state = INITIAL_STATE;
  ownsDirectory = false;
  readonly #worker: Worker;
  readonly #slots: Int32Array;
  readonly #logger: Logger;
  readonly #frames: FrameBatcher;
  readonly #reads: DirectReads;
  readonly #calls = new Map<number, { resolve(value: unknown): void; reject(error: unknown): void }>();
  /** Ends each traced HTTP request with its status. */
  readonly #openTraces = new Map<number, (status: number | undefined) => void>();
  #lastCallId = 0;
  /** The transport's current connection, which receives all responses. */
  #requester: { reply(frame: Uint8Array): void } | undefined;
  #releaseServerKeepAlive: (() => void) | undefined;
  #failure: EraftError | undefined;
  /** Set once the worker has died or is being terminated. */
  #endReason: EraftError | undefined;
  #closing: Promise<void> | undefined;

  private constructor(worker: Worker, slots: Int32Array, logger: Logger) {
    this.#worker = worker;
    this.#slots = slots;
    this.#logger = logger;
    this.#frames = new FrameBatcher((message) => worker.postMessage(message));
    this.#reads = new DirectReads(slots);
    let uncaught: unknown;
    worker.on('message', (message) => this.#receive(message));
    worker.on('error', (error) => {
      uncaught = error;
    });
    worker.once('exit', (code) => void this.#onExit(code, uncaught));
  }

  /** Starts the worker. Call `open` next. @throws EraftError ERAFT_CONFIG */
  static async spawn({ logger, ...options }: HostOptions): Promise<WorkerHost> {
    try {
      const sharedMemory = new SharedArrayBuffer(Object.keys(SLOT).length * Int32Array.BYTES_PER_ELEMENT);
      const worker = await spawnWorker({
        version: VERSION,
        sharedMemory,
        options: serialize(options) as HostOptions,
        hasLogger: Boolean(logger),
      });
      const host = new WorkerHost(worker, new Int32Array(sharedMemory), logger ? safeLogger(logger) : SILENT_LOGGER);
      if (!isClustered(options)) worker.unref();
      return host;
    } catch (cause) {
      const advice = "Install the eraft package where the program runs, or set thread: 'caller'";
      throw new EraftError('ERAFT_CONFIG', `cannot start a worker thread: ${(cause as Error).message}. ${advice}`, {
        cause,
      });
    }
  }

  /** Opens the node. Ends the worker if that fails. */
  async open(): Promise<this> {
    try {
      await this.#call({ method: 'open' });
      return this;
    } catch (error) {
      await this.#terminate();
      throw error;
    }
  }

  tryRead(key: Bytes, isLinearizable: boolean): CachedValue {
    return this.#reads.tryRead(key, isLinearizable);
  }

  getCached(key: Bytes): CachedValue {
    if (this.#endReason !== undefined) throw this.#endReason;
    return this.#reads.getCached(key);
  }

  ready(timeoutMs: number | undefined): Promise<void> {
    return this.#call({ method: 'ready', timeoutMs });
  }

  metrics(): Promise<MetricsSnapshot> {
    return this.#call({ method: 'metrics' });
  }

  async serve(options: ServeOptions): Promise<ServerHandle> {
    const { address, redisAddress } = await this.#call<ServerHandle>({ method: 'serve', options });
    if (this.#endReason !== undefined) throw this.#endReason;
    if (this.#closing !== undefined) throw closedError();
    const release = keepAlive();
    this.#releaseServerKeepAlive = release;
    let closing: Promise<void> | undefined;
    const close = (): Promise<void> => {
      closing ??= this.#closeInWorker('closeServer').finally(release);
      return closing;
    };
    return { address, redisAddress, close, [Symbol.asyncDispose]: close };
  }

  close(): Promise<void> {
    this.#closing ??= this.#closeInWorker('close').finally(() => this.#terminate());
    return this.#closing;
  }

  // ---- Messages

  #call<T>(call: HostCall): Promise<T> {
    return new Promise((resolve, reject) => {
      if (this.#endReason !== undefined) throw this.#endReason;
      const id = ++this.#lastCallId;
      this.#send({ kind: 'call', id, call });
      this.#calls.set(id, { resolve, reject });
    });
  }

  #send(message: ToWorker): void {
    this.#frames.flush();
    this.#worker.postMessage(serialize(message));
  }

  #receive(message: unknown): void {
    if (this.#endReason !== undefined) return;
    if (types.isArrayBuffer(message)) {
      this.#markRead(SLOT.unreadBytes, message.byteLength, UNREAD_BYTES_MAX);
      for (const frame of framesOf(message)) this.#requester?.reply(frame);
    } else {
      this.#markRead(SLOT.unreadMessages, 1, UNREAD_MESSAGES_MAX);
      this.#onMessage(deserialize(message) as FromWorker);
    }
  }

  #markRead(slot: number, amount: number, limit: number): void {
    const unread = Atomics.sub(this.#slots, slot, amount);
    if (unread >= limit && unread - amount < limit) this.#send({ kind: 'drained' });
  }

  #onMessage(message: FromWorker): void {
    if (message.kind === 'result') take(this.#calls, message.id)?.resolve(message.value);
    else if (message.kind === 'error') take(this.#calls, message.id)?.reject(message.error);
    else if (message.kind === 'up') this.#connect(message.connectionId);
    else if (message.kind === 'down') this.transport.detach(message.reason);
    else if (message.kind === 'status') this.state = message.state;
    else if (message.kind === 'event') emitSafely(this.events, message.name, ...message.args);
    else if (message.kind === 'failed') this.#fail(message.error);
    else if (message.kind === 'routes') this.#reads.setRoutes(message.routes, message.version);
    else if (message.kind === 'log') this.#logger[message.level](message.message, message.fields);
    else if (message.kind === 'traceStart') this.#startTrace(message.id, message.request);
    else if (message.kind === 'traceEnd') take(this.#openTraces, message.id)?.(message.status);
    else {
      this.ownsDirectory = true;
      this.#reads.attach(message.token);
    }
  }

  #connect(connectionId: number): void {
    this.#send({ kind: 'connected', connectionId });
    this.transport.attach({
      handle: (frame, requester) => {
        this.#requester = requester;
        this.#frames.send(frame);
      },
    });
  }

  #startTrace(id: number, request: TracedRequest): void {
    if (HTTP_CHANNEL.hasSubscribers)
      void HTTP_CHANNEL.tracePromise(() => new Promise((resolve) => this.#openTraces.set(id, resolve)), request);
    else this.#send({ kind: 'noTraceSubscribers' });
  }

  // ---- Failure and shutdown

  /** Also succeeds if the worker ends first, because that closes everything in it. */
  async #closeInWorker(method: 'close' | 'closeServer'): Promise<void> {
    await this.#call({ method }).catch((error: unknown) => {
      if (error !== this.#endReason) throw error;
    });
  }

  async #terminate(): Promise<void> {
    this.#end(this.#failure ?? closedError());
    await this.#worker.terminate();
    await this.#reads.detach();
  }

  async #onExit(code: number, cause: unknown): Promise<void> {
    if (this.#endReason !== undefined) return;
    const reason = (cause as Error | undefined)?.message ?? `exit code ${code}`;
    const message = `the node's worker thread has stopped: ${reason}. Close the store and open it again`;
    const error = new EraftError('ERAFT_FAILED', message, { cause, outcome: 'unknown' });
    this.#end(error);
    this.state = { ...this.state, role: 'failed' };
    this.ownsDirectory = false;
    // The client knows which writes it has sent, and gives each call its own outcome.
    this.transport.end(error);
    // Unlock the directory first, so that a listener can open it again.
    await this.#reads.detach();
    this.#logger.error('the node has failed', { error });
    this.#fail(error);
  }

  #fail(error: EraftError): void {
    if (this.#failure !== undefined) return;
    this.#failure = error;
    this.#worker.unref();
    emitSafely(this.events, 'failed', error);
  }

  #end(reason: EraftError): void {
    this.#endReason ??= reason;
    this.#releaseServerKeepAlive?.();
    for (const id of this.#calls.keys()) take(this.#calls, id)?.reject(this.#endReason);
    for (const id of this.#openTraces.keys()) take(this.#openTraces, id)?.(undefined);
  }
}

function take<T>(map: Map<number, T>, id: number): T | undefined {
  const value = map.get(id);
  map.delete(id);
  return value;
}
