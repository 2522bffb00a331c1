// The Redis-compatible server. It accepts RESP2 and RESP3 on its own port, and turns commands into reads, writes and
// watches on an in-process transport, like any other client. The semantics of data commands and scripts are implemented
// in the state machine, in native/core/src/redis.
//
// It may import ts/client, ts/kv and lower layers. After this file, read connection.ts (ordering and limits) and
// dispatch.ts (the command table). docs/redis.md is the user documentation.
import { once } from 'node:events';
import { type AddressInfo, createServer, type Socket } from 'node:net';
import { systemClock } from '../base/clock.js';
import { MiB } from '../base/limits.js';
import type { Logger } from '../base/logger.js';
import { LocalTransport } from '../client/local-link.js';
import type { TlsAcceptor } from '../tls/gate.js';
import type { TlsContext } from '../tls/tls.js';
import { type HostPort, tryParseHostPort, isWildcard } from '../transport/address.js';
import { Broker } from './broker.js';
import { Connection } from './connection.js';
import type { DoorStatus } from './other-doors.js';
import { Pace } from './pace.js';
import { Recent } from './recent.js';
import { Sentinel } from './sentinel.js';
import type { RedisCounts, RedisService } from './service.js';
import type { Shared } from './session.js';
import { RedisStore } from './store.js';
import { Strangers } from './strangers.js';

export type { RedisCounts, RedisService };

const SCRIPTS_BYTES_MAX = 16 * MiB;
const CURSORS_BYTES_MAX = 8 * MiB;
const KEEP_ALIVE_MS = 60_000;
/**
 * With TLS, this many connections beyond the limit may complete the handshake, so that they can receive the error
 * reply.
 */
const SURPLUS_MAX = 16;

export interface RedisAddresses {
  readonly listen: HostPort;
  /**
   * The address that SENTINEL commands report. It defaults to `listen`, with a wildcard host replaced by the node's
   * advertised host.
   */
  readonly advertise?: string | undefined;
}

export interface RedisDoorOptions extends RedisAddresses {
  /** The time allowed for a client to send AUTH, if authentication is required. */
  readonly handshakeMs: number;
  readonly connectionsMax: number;
  /**
   * The memory limit for the requests, replies and subscriptions of all connections. When it is exceeded, the
   * connection that uses the most is closed.
   */
  readonly heldBytesMax: number;
  readonly tls?: TlsContext | undefined;
  readonly drainMs: number;
  readonly logger: Logger;
}

export class RedisDoor {
  readonly counts: RedisCounts = {
    connections: 0,
    opened: 0,
    dropped: 0,
    commands: 0,
    errors: 0,
    subscriptions: 0,
    heldBytes: 0,
  };
  readonly #options: RedisDoorOptions;
  readonly #clock = systemClock({ keepAlive: false });
  readonly #connections = new Set<Connection>();
  readonly #server = createServer({
    noDelay: true,
    allowHalfOpen: true,
    keepAlive: true,
    keepAliveInitialDelay: KEEP_ALIVE_MS,
  });
  #port = 0;
  #gate: TlsAcceptor | undefined;
  #shared: Shared | undefined;
  #stopListening: (() => void) | undefined;

  constructor(options: RedisDoorOptions) {
    this.#options = options;
    if (options.tls !== undefined) this.#server.maxConnections = options.connectionsMax + SURPLUS_MAX;
  }

  /**
   * Binds the port. Clients get a LOADING error until `attach` is called. @throws The system error if binding fails.
   */
  async listen(): Promise<void> {
    await once(this.#server.listen({ ...this.#options.listen, exclusive: true }), 'listening');
    this.#port = (this.#server.address() as AddressInfo).port;
    const pass = (socket: Socket): void => this.#accept(socket);
    const gate = this.#options.tls?.createAcceptor({
      accepts: 'clients',
      pendingMax: this.#server.maxConnections / 4,
      onAccepted: pass,
      encodeRejection: (why) => `-ERR ERAFT_TLS: ${why}\r\n`,
    });
    this.#gate = gate;
    this.#server.on('connection', gate === undefined ? pass : (socket) => gate.accept(socket));
    this.#server.on('error', (error) => this.#options.logger.warn('cannot accept a Redis client', { error }));
  }

  /** The listening address as host:port. */
  get address(): string {
    return this.#addressAt(this.#options.listen.host);
  }

  serve(service: RedisService): void {
    const { logger, listen, advertise } = this.#options;
    const { counts } = this;
    const store = new RedisStore({ transport: new LocalTransport(service) });
    const pace = new Pace(this.#clock);
    const broker = new Broker({ service, store, counts, pace, logger });
    const sentinel = new Sentinel(service, broker);
    const [scripts, cursors] = [new Recent(SCRIPTS_BYTES_MAX), new Recent(CURSORS_BYTES_MAX)];
    this.#shared = {
      service,
      store,
      broker,
      sentinel,
      scripts,
      cursors,
      sessions: new Set(),
      strangers: new Strangers(this.#clock, this.#options.handshakeMs, Math.ceil(this.#options.connectionsMax / 10)),
      counts,
      pace,
      clock: this.#clock,
      logger,
    };
    const told = isWildcard(listen.host) ? tryParseHostPort(service.status().address) : null;
    const redisAddress = advertise ?? this.#addressAt((told ?? listen).host);
    service.setExtraStatusFields((): DoorStatus => ({ redisAddress, hasRedisSubscribers: broker.hasSubscribers }));
    this.#stopListening = service.onLeaderChange(() => {
      sentinel.onLeaderChange().catch((error) => logger.warn('cannot notify Redis clients of the new leader', { error }));
    });
  }

  /** Stops listening, and waits at most `drainMs` for commands in flight. */
  async close(): Promise<void> {
    this.#stopListening?.();
    this.#gate?.close();
    this.#shared?.service.setExtraStatusFields(() => ({}));
    const closed = once(this.#server.close(), 'close');
    for (const connection of this.#connections) connection.end();
    const late = this.#clock.after(this.#options.drainMs, () => {
      for (const connection of this.#connections) connection.destroy();
    });
    await closed;
    late.cancel();
    await this.#shared?.store.close({ timeoutMs: 1 });
  }

  #addressAt(host: string): string {
    return `${host.includes(':') ? `[${host}]` : host}:${this.#port}`;
  }

  #accept(socket: Socket): void {
    socket.on('error', () => undefined); // 'close' follows and cleans up
    if (this.#shared === undefined || this.#connections.size >= this.#options.connectionsMax) {
      const why =
        this.#shared === undefined ? 'LOADING eraft is recovering its data' : 'ERR max number of clients reached';
      this.counts.dropped++;
      socket.end(`-${why}\r\n`, () => socket.destroy());
      return;
    }
    const connection = new Connection(socket, this.#shared, () => this.#makeRoom());
    this.counts.connections = this.#connections.add(connection).size;
    socket.on('close', () => {
      this.#connections.delete(connection);
      this.counts.connections--;
    });
  }

  #makeRoom(): void {
    while (this.counts.heldBytes > this.#options.heldBytesMax) {
      const largest = [...this.#connections].reduce((a, b) => (b.heldBytes > a.heldBytes ? b : a));
      largest.drop('the memory limit for all Redis clients is exceeded, and this client uses the most');
    }
  }
}
