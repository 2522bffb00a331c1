// ts/server exposes a node (ts/kv) to clients in other processes, with binary WebSocket and HTTP on one port, and
// optionally the Redis protocol on another.
//
// The server counts and limits WebSocket frames and passes them to the node's KvService without decoding their bodies.
// HTTP handlers use the KeyValue API. The server contains no Raft or storage logic.
//
// This directory may import ts/kv, ts/doctor, ts/client and lower layers. Only the HTTP backends import uWebSockets.js,
// node:http and ws. After this file, read websocket/connection.ts (one WebSocket client), http/api.ts (routes) and
// backends/backend.ts.

import { createServer, type ServerOpts, type Server as TcpServer } from 'node:net';
import { type Clock, type Random, systemClock } from '../base/clock.js';
import { EraftError } from '../base/errors.js';
import type { Overrides } from '../base/known-options.js';
import { LIMITS } from '../base/limits.js';
import { type Logger, SILENT_LOGGER } from '../base/logger.js';
import { defaultMemoryBytes, SIMULATED_MEMORY_BYTES } from '../base/memory-budget.js';
import { usageOf } from '../base/pool.js';
import { descriptorShares, openFilesLimit } from '../base/process-limits.js';
import type { KeyValue } from '../client/key-value.js';
import { KeyValueClient } from '../client/key-value-client.js';
import { LocalTransport } from '../client/local-transport.js';
import { SOCKET_PATH } from '../client/transport/endpoints.js';
import type { HttpBackendStatus, NodeStatus } from '../proto/status.js';
import type { TlsContext } from '../tls/tls.js';
import { formatHostPort, isLoopback } from '../transport/address.js';
import type { BackendHandlers, HttpBackend } from './backends/backend.js';
import { listenError } from './backends/listen-error.js';
import { type BackendChoice, openBackend } from './backends/open-backend.js';
import type { ServerContext } from './context.js';
import { createServerPools, sendCapacityOf } from './flow-control.js';
import { HttpApi } from './http/api.js';
import { IdempotentWriter, writerSelector } from './http/idempotent-writer.js';
import { resolveServerLimits, type ServerLimits } from './limits.js';
import { countRejections, renderMetrics } from './metrics.js';
import type { ServedNode } from './node-interface.js';
import type { RedisAddresses, RedisServer } from './redis/server.js';
import { TrendRecorder } from './trend-recorder.js';
import { ConnectionHub } from './websocket/connection-hub.js';

export type { BackendChoice } from './backends/open-backend.js';
export type { ServedNode } from './node-interface.js';

/**
 * How long a shutdown waits for clients to move to the new leader. Clients normally need less time than this (see
 * ts/client/transport/network-transport.ts).
 */
const CLIENT_MIGRATION_MS = 300;
/** The time for calls that outlast their HTTP request, such as the one that removes a waiter from a lock. */
const CLEANUP_MS = 500;

/** A node in its drain period is about to stop, so the decision to stop another one must not count on it. */
const STOPPING: Partial<NodeStatus> = { replicationFault: { kind: 'node', reason: 'is stopping' } };

/** Replacements for the server's clocks, randomness and sockets, with which the simulator runs it in virtual time. */
export interface ServerEnvironment {
  readonly clock: Clock;
  /** The wall clock, in milliseconds since 1970. */
  readonly unixMs: () => number;
  /** Also generates secrets, which otherwise come from the operating system's secure generator. */
  readonly random: Random;
  /** Runs `callback` before control returns to the event loop. */
  readonly defer: (callback: () => void) => void;
  readonly openBackend: typeof openBackend;
  readonly createTcpServer: (options: ServerOpts) => TcpServer;
}

export interface ServerOptions {
  /** Default: 127.0.0.1, so that exposing the server to the network is an explicit choice. */
  readonly host?: string;
  /** Default: 0, which lets the system choose a port. See `Server.port`. */
  readonly port?: number;
  /** The HTTP backend. Default: `auto`, which prefers uWebSockets.js. */
  readonly server?: BackendChoice;
  /** If set, the server also listens for Redis clients. */
  readonly redis?: RedisAddresses | undefined;
  /** Applies to both the main port and the Redis port. */
  readonly tls?: TlsContext | undefined;
  readonly logger?: Logger;
  /** The memory budget of the node that will be served. Default: that of `eraft serve`. */
  readonly memoryBytes?: number;
  readonly limits?: Overrides<ServerLimits> | undefined;
  /** Default: the real clocks and sockets. */
  readonly environment?: ServerEnvironment;
}

/** The client-facing listeners of one node. Call `listen`, then `serve` once the node is open, and finally `close`. */
export class Server implements AsyncDisposable {
  readonly host: string;
  readonly #context: ServerContext;
  readonly #hub: ConnectionHub;
  readonly #http: HttpApi;
  #backend: HttpBackend | undefined;
  #redis: RedisServer | undefined;
  /** The in-process client that the HTTP handlers use. Set by `serve`. */
  #kv: KeyValue | undefined;
  /** Samples metrics for the charts of the web console. */
  #trendRecorder: TrendRecorder | undefined;
  /** Removes the HTTP backend from the node's status. Set by `serve`. */
  #removeStatus: (() => void) | undefined;
  #closed: Promise<void> | undefined;

  private constructor(host: string, limits: ServerLimits, logger: Logger, environment?: ServerEnvironment) {
    this.host = host;
    const clock = environment?.clock ?? systemClock({ keepAlive: false });
    const keepAliveClock = environment?.clock ?? systemClock({ keepAlive: true });
    const pools = createServerPools(limits, clock);
    this.#context = { limits, pools, logger, clock, keepAliveClock, random: environment?.random };
    this.#hub = new ConnectionHub(this.#context, environment?.defer ?? queueMicrotask);
    this.#http = new HttpApi(this.#context, isLoopback(host));
  }

  /**
   * Binds the port and starts responding. Until `serve` is called, /health returns 200 and API requests get 503. This
   * makes the port known, and reveals a port conflict, before the node recovers its data.
   *
   * @throws EraftError ERAFT_PORT_IN_USE or ERAFT_IO; ERAFT_CONFIG if the limits conflict, or if `server` is `uws`
   *   and that backend is unusable.
   */
  static async listen(options: ServerOptions = {}): Promise<Server> {
    const { host = '127.0.0.1', port = 0, server: backendChoice = 'auto', logger = SILENT_LOGGER } = options;
    const { environment, redis, tls } = options;
    const limits = resolveLimits(options, logger);
    const instance = new Server(host, limits, logger, environment);
    const requestMemory = instance.#context.pools.requests;
    const backend = await (environment?.openBackend ?? openBackend)(
      backendChoice,
      { host, port, tls, limits, requestMemory, webSocketPath: SOCKET_PATH, frameBytesMax: LIMITS.redisFrameBytesMax },
      backendHandlers(instance.#hub, instance.#http),
      logger,
    );
    instance.#backend = backend;
    logger.debug('listening for clients', { host, port: backend.port, ...instance.httpBackend });
    try {
      if (redis !== undefined) await instance.#openRedis(redis, options);
      return instance;
    } catch (error) {
      await instance.close();
      throw error;
    }
  }

  async #openRedis(addresses: RedisAddresses, { tls, environment }: ServerOptions): Promise<void> {
    const { RedisServer } = await import('./redis/server.js');
    const { unixMs = () => Date.now(), createTcpServer = createServer } = environment ?? {};
    const redis = new RedisServer(addresses, { ...this.#context, tls, unixMs, createTcpServer });
    await redis.listen().catch((cause) => {
      throw listenError(addresses.listen.host, addresses.listen.port, cause);
    });
    this.#redis = redis;
  }

  get port(): number {
    return this.#backend?.port ?? 0;
  }

  get httpBackend(): HttpBackendStatus | undefined {
    return this.#backend && { kind: this.#backend.kind, reason: this.#backend.reason };
  }

  /** The listening address as host:port. */
  get address(): string {
    return formatHostPort(this.host, this.port);
  }

  /** The address of the Redis listener, or undefined if there is none. */
  get redisAddress(): string | undefined {
    return this.#redis?.address;
  }

  /** Starts passing requests to `node`. May be called only once. Close the server before closing the node. */
  serve(node: ServedNode): void {
    if (this.#kv !== undefined) throw new EraftError('ERAFT_CONFIG', 'this server is already serving a node');
    const { service } = node;
    const { limits, pools, logger, clock, keepAliveClock, random } = this.#context;
    const { responses } = pools;
    const openClient = (transport: LocalTransport): KeyValueClient =>
      new KeyValueClient({ transport, clock, keepAliveClock, random });
    // The HTTP handlers reach the node through this in-process client. The callback tells the node how large a response
    // it may produce now. Its argument 0 is the client's unread response bytes, since this client buffers nothing.
    const kv = openClient(LocalTransport.shared(service, () => sendCapacityOf(responses, 0)));
    this.#kv = kv;
    const readMetrics = (): string =>
      renderMetrics(
        service.nodeId,
        node.metrics(),
        this.#hub.stats,
        this.#http.stats,
        this.#redis?.stats,
        usageOf({ ...pools, ...(this.#redis && { redis: this.#redis.memory }) }),
        logger,
      );
    const countOverloads = (): number =>
      countRejections(node.metrics(), this.#hub.stats, this.#http.stats).get('ERAFT_OVERLOADED') ?? 0;
    const trendRecorder = new TrendRecorder(service, clock, logger, countOverloads);
    this.#trendRecorder = trendRecorder;
    const selectWriter = writerSelector(kv, new IdempotentWriter(service, limits, clock));
    service.setExtraStatusFields('http', () => ({
      httpBackend: this.httpBackend,
      ...(trendRecorder.recentOverloads > 0 && { recentOverloads: trendRecorder.recentOverloads }),
      ...(this.#http.isDraining && STOPPING),
    }));
    this.#removeStatus = () => service.setExtraStatusFields('http', () => ({}));
    this.#http.attach({ service, kv, openClient, selectWriter, clock, trendRecorder, readMetrics });
    this.#hub.attach(service);
    this.#redis?.attach(service);
    // When a client has consumed responses, resume the key-value reads that were postponed for lack of memory.
    responses.onRelease = () => service.resumeReads();
  }

  /** Makes /ready fail, so that load balancers stop using this node. All other requests are still served. */
  startDrainPeriod(): void {
    this.#http.isDraining = true;
  }

  /**
   * Shuts down gracefully, before the node closes. Clients are still served during the leadership transfer, and then
   * get time to move to the new leader one by one. Disconnecting them all at once would delay the new leader's first
   * writes.
   */
  async transferAndClose(node: { transferLeadership(): Promise<boolean> }): Promise<void> {
    if (await node.transferLeadership()) await this.#hub.waitUntilEmpty(CLIENT_MIGRATION_MS);
    await this.close();
  }

  /** Stops listening, waits at most `limits.drainMs` for requests in flight, and closes all connections. Idempotent. */
  close(): Promise<void> {
    this.#closed ??= this.#close();
    return this.#closed;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  async #close(): Promise<void> {
    this.#removeStatus?.();
    this.#trendRecorder?.stop();
    this.#backend?.stopListening();
    await Promise.all([this.#hub.close(), this.#http.close(), this.#redis?.close()]);
    await this.#kv?.close({ timeoutMs: CLEANUP_MS });
    await this.#backend?.close();
  }
}

/** Fills in the default limits, and validates them. The limits of a simulated server do not depend on the machine. */
function resolveLimits({ limits, memoryBytes, redis, environment }: ServerOptions, logger: Logger): ServerLimits {
  if (environment !== undefined) return resolveServerLimits(memoryBytes ?? SIMULATED_MEMORY_BYTES, limits);
  const resolved = resolveServerLimits(memoryBytes ?? defaultMemoryBytes(), limits);
  return fitToDescriptors(resolved, redis === undefined ? 1 : 2, logger);
}

/** Lowers the limits on connections, so that the listeners share the file descriptors that are left for clients. */
function fitToDescriptors(limits: ServerLimits, listenerCount: number, logger: Logger): ServerLimits {
  const share = Math.floor(descriptorShares().clients / listenerCount);
  const redisConnectionsMax = Math.min(limits.redisConnectionsMax, share);
  if (share >= limits.socketsMax) return { ...limits, redisConnectionsMax };
  if (share < limits.connectionsMax)
    logger.warn(
      `the limit of ${openFilesLimit()} open files allows only ${share} connections per port; raise ulimit -n`,
    );
  // WebSocket clients must leave some sockets for HTTP health checks.
  const connectionsMax = Math.min(limits.connectionsMax, Math.floor(share * 0.9));
  return { ...limits, socketsMax: share, connectionsMax, redisConnectionsMax };
}

function backendHandlers(hub: ConnectionHub, http: HttpApi): BackendHandlers {
  return {
    onRequest: (request, response) => http.handleRequest(request, response),
    checkUpgrade: (request) => {
      const rejectionReason = http.checkOrigin(request);
      return rejectionReason === undefined ? hub.checkUpgrade(request) : { status: 403, body: `${rejectionReason}\n` };
    },
    onOpen: (connection) => hub.open(connection),
  };
}
