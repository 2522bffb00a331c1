// The client-facing side of a simulated node's process. It runs the real `Server`, with its WebSocket, HTTP and Redis
// listeners. Only the listening sockets are replaced.
import { EventEmitter } from 'node:events';
import type { AddressInfo, Server as NetServer } from 'node:net';
import type { Duplex } from 'node:stream';
import type { Clock, Random } from '../../ts/base/clock.js';
import { KeyValueClient } from '../../ts/client/key-value-client.js';
import { LocalTransport } from '../../ts/client/local-transport.js';
import type { KvNode } from '../../ts/kv/kv-node.js';
import type { Requester } from '../../ts/kv/requester.js';
import type { KvService } from '../../ts/kv/service.js';
import type { BackendHandlers, HttpBackend } from '../../ts/server/backends/backend.js';
import type { ServerLimits } from '../../ts/server/limits.js';
import type { RequestPool } from '../../ts/server/pools.js';
import type { ServerEnvironment } from '../../ts/server/server.js';
import { Server } from '../../ts/server/server.js';
import type { DirectReadQueue } from '../../ts/server/threads/direct-read-queue.js';
import { ClientConnection } from '../../ts/server/websocket/connection.js';
import type { InvariantChecker } from './invariant-checker.js';

const PORT = 2460;
const REDIS_PORT = 6379;

export interface ListenersDeps {
  readonly kvNode: KvNode;
  readonly clock: Clock;
  readonly unixMs: () => number;
  readonly random: Random;
  readonly limits: ServerLimits;
  /** Set if the listeners read as they do on a listener thread. */
  readonly directReads: DirectReadQueue | undefined;
  /** Observes the frames between the server's in-process clients and the key-value service. */
  readonly checker: Pick<InvariantChecker, 'onRequest' | 'onResponse'>;
}

/** The parts of the server that an HTTP backend calls. */
export interface HttpPort {
  readonly handlers: BackendHandlers;
  readonly requestMemory: RequestPool;
}

export class SimulatedListeners {
  /** Undefined while the port is closed. */
  httpPort: HttpPort | undefined;
  readonly redisPort = new MemoryTcpServer();
  readonly #deps: ListenersDeps;
  #server: Server | null = null;
  #embedded: KeyValueClient | null = null;
  /** The callbacks that the server has postponed to the end of this event-loop iteration, such as sending responses. */
  #deferred: (() => void)[] = [];

  constructor(deps: ListenersDeps) {
    this.#deps = deps;
  }

  async open(): Promise<void> {
    const { kvNode, limits } = this.#deps;
    const redis = { listen: { host: '127.0.0.1', port: REDIS_PORT } };
    this.#server = await Server.listen({ port: PORT, redis, limits, environment: this.#environment() });
    this.#server.serve({ service: observedService(kvNode.service, this.#deps), metrics: () => kvNode.metrics() });
  }

  /** The client through which an application that embeds the node uses it. It is built like that of a `Store`. */
  get embedded(): KeyValueClient {
    const { kvNode, clock, random } = this.#deps;
    const { service } = kvNode;
    this.#embedded ??= new KeyValueClient({
      transport: new LocalTransport(service),
      cachedReader: service.cachedReads,
      clock,
      keepAliveClock: clock,
      random,
    });
    return this.#embedded;
  }

  /** The first step of a clean shutdown: transfers the node's leaderships, and lets the requests in flight finish. */
  async transferAndClose(): Promise<void> {
    await this.#server?.transferAndClose(this.#deps.kvNode);
  }

  /** Sends the pending responses, and closes the idle connections. The process is about to end. */
  close(): void {
    this.#runDeferred();
    void this.#server?.close();
    this.#runDeferred();
  }

  #environment(): ServerEnvironment {
    const { clock, unixMs, random } = this.#deps;
    return {
      clock,
      unixMs,
      random,
      defer: (run) => {
        if (this.#deferred.push(run) === 1) clock.endOfTurn(() => this.#runDeferred());
      },
      openBackend: async (_choice, { requestMemory }, handlers) => this.#openBackend({ handlers, requestMemory }),
      createTcpServer: () => this.redisPort as unknown as NetServer,
    };
  }

  #openBackend(port: HttpPort): HttpBackend {
    this.httpPort = port;
    const stopListening = (): void => {
      this.httpPort = undefined;
    };
    return {
      kind: 'ws',
      reason: 'the server is simulated',
      port: PORT,
      stopListening,
      close: async () => stopListening(),
    };
  }

  #runDeferred(): void {
    const callbacks = this.#deferred;
    this.#deferred = [];
    for (const run of callbacks) run();
  }
}

/** The part of `net.Server` that the Redis listener uses. */
export class MemoryTcpServer extends EventEmitter {
  listening = false;
  readonly #sockets = new Set<Duplex>();

  listen(): this {
    this.listening = true;
    process.nextTick(() => this.emit('listening'));
    return this;
  }

  address(): AddressInfo {
    return { address: '127.0.0.1', family: 'IPv4', port: REDIS_PORT };
  }

  accept(socket: Duplex): void {
    this.#sockets.add(socket);
    socket.on('close', () => {
      this.#sockets.delete(socket);
      this.#emitCloseIfIdle();
    });
    this.emit('connection', socket);
  }

  close(): this {
    this.listening = false;
    this.#emitCloseIfIdle();
    return this;
  }

  #emitCloseIfIdle(): void {
    if (!this.listening && this.#sockets.size === 0) process.nextTick(() => this.emit('close'));
  }
}

/**
 * Wraps the service to report the requests of in-process clients and their responses to the checker. The frames of
 * WebSocket clients are reported by client-network.ts.
 */
function observedService(service: KvService, { checker, directReads }: ListenersDeps): KvService {
  const observed = new WeakSet<Requester>();
  const observe = (requester: Requester): void => {
    observed.add(requester);
    const reply = requester.reply.bind(requester);
    requester.reply = (response, ...rest) => {
      checker.onResponse(requester, response);
      reply(response, ...rest);
    };
  };
  const overrides: Partial<KvService> = {
    handle: (frame, requester) => {
      if (!(requester instanceof ClientConnection)) {
        if (!observed.has(requester)) observe(requester);
        checker.onRequest(requester, frame);
      }
      (directReads ?? service).handle(frame, requester);
    },
    ...(directReads && { cachedReads: directReads as unknown as KvService['cachedReads'] }),
    // The server samples all nodes' statuses for the web console. They contain RocksDB's statistics, which are not
    // deterministic.
    nodeStatuses: async () => [],
  };
  return new Proxy(service, {
    get: (target, name: keyof KvService) => {
      const value = overrides[name] ?? target[name];
      return typeof value === 'function' ? value.bind(target) : value;
    },
  });
}
