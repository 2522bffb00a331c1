// The server of an embedded replica. ts/server and its libraries are loaded only by who serves.
import { systemClock, type Timer } from '../base/clock.js';
import { EraftError } from '../base/errors.js';
import { demandKnownOptions } from '../base/known-options.js';
import type { Logger } from '../base/logger.js';
import type { ReplicaNode } from '../kv/replica.js';
import { checkServerLimits, SERVER_LIMITS, type ServerLimits } from '../server/limits.js';
import type { FrontChoice, Server } from '../server/server.js';
import { loadTls } from '../tls/load.js';
import { checkTls, type TlsOptions } from '../tls/options.js';
import type { Tls } from '../tls/tls.js';
import { isWildcard, parseHostPort } from '../transport/address.js';
import { checkExposure, type Protection } from '../transport/exposure.js';
import { keepAlive } from './keep-alive.js';

export interface ServeOptions {
  /** Where to listen for clients and HTTP, `host:port`. Port 0: the system chooses. */
  readonly listen: string;
  /** Where clients reach it, if that is not `listen`. Default: `advertise` of the store. */
  readonly advertise?: string | undefined;
  /** Where to listen for clients of Redis, `host:port`: docs/redis.md. Default: nowhere. */
  readonly redis?: string | undefined;
  /** Where these reach it, if that is not `redis`. */
  readonly redisAdvertise?: string | undefined;
  /** The certificate for clients: docs/encryption.md. Default: `tls` of the store. */
  readonly tls?: TlsOptions | undefined;
  /** Listen beyond loopback without TLS and access control. Default: `insecure` of the store. */
  readonly insecure?: boolean | undefined;
  /** The web server. Default 'auto': uWebSockets.js where it is installed. */
  readonly server?: FrontChoice | undefined;
  /** Connections, requests in flight, unread answers: docs/configuration.md. */
  readonly limits?: Partial<ServerLimits> | undefined;
}

/** A store that serves. It keeps the process alive. */
export interface Serving extends AsyncDisposable {
  /** Where it listens, `host:port`. */
  readonly address: string;
  /** Where it listens for clients of Redis, if it does. */
  readonly redisAddress: string | undefined;
  /** Answers what is in flight, and stops listening. The store stays open. Idempotent. */
  close(): Promise<void>;
}

/** What the options of the store say. */
export interface DoorSettings {
  readonly advertise: string | undefined;
  readonly logger: Logger;
  readonly shared: boolean;
  readonly protection: Protection;
}

const RETRY_MS = 100;
const loadServer = () => import('../server/server.js');

export class Doors implements Serving {
  address: string;
  redisAddress: string | undefined;
  readonly #options: ServeOptions;
  readonly #settings: DoorSettings;
  readonly #letExit: () => void;
  #opening: Promise<unknown> | undefined;
  #open: { readonly server: Server; readonly node: ReplicaNode } | undefined;
  /** If they have their own. */
  #tls: Tls | undefined;
  #retry: Timer | undefined;
  #closing: Promise<void> | undefined;

  /** @throws TypeError, EraftError ERAFT_CONFIG */
  constructor(options: ServeOptions, settings: DoorSettings) {
    check(options, settings);
    this.address = options.listen;
    this.redisAddress = options.redis;
    this.#options = { ...options };
    this.#settings = settings;
    this.#letExit = keepAlive();
  }

  get isClosed(): boolean {
    return this.#closing !== undefined;
  }

  /** @param node - undefined: another process holds the folder, and this one only gets ready */
  async open(node: ReplicaNode | undefined): Promise<void> {
    const opening = node === undefined ? loadServer() : this.#listen(node);
    this.#opening = opening.catch(() => undefined);
    await opening;
  }

  /** This process holds the folder now. It tries until the port is free: the former holder may still be ending. */
  takeOver(node: ReplicaNode): void {
    if (this.isClosed) return;
    this.open(node).catch((error: unknown) => {
      if (this.#retry === undefined) this.#settings.logger.warn('cannot serve clients yet: trying on', { error });
      this.#retry = systemClock({ keepAlive: false }).after(RETRY_MS, () => this.takeOver(node));
    });
  }

  /** Closes as the replica is about to: another one leads first. */
  async leave(): Promise<void> {
    await this.#open?.server.leave(this.#open.node);
    await this.close();
  }

  close(): Promise<void> {
    this.#closing ??= this.#close().finally(this.#letExit);
    return this.#closing;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  async #listen(node: ReplicaNode): Promise<void> {
    const { listen, advertise = this.#settings.advertise, server: front = 'auto', limits = {} } = this.#options;
    const { logger } = this.#settings;
    const { Server } = await loadServer();
    const { redis: at, redisAdvertise } = this.#options;
    const redis = at === undefined ? undefined : { listen: parseHostPort(at), advertise: redisAdvertise };
    this.#tls = this.#options.tls && (await loadTls(this.#options.tls, { logger }));
    const tls = this.#tls ?? node.tls;
    const server = await Server.listen({ ...parseHostPort(listen), redis, server: front, limits, logger, tls });
    if (tls !== undefined) node.certificates.add(tls);
    this.#open = { server, node };
    this.address = server.address;
    this.redisAddress = server.redisAddress;
    node.service.advertise(advertise ?? server.address);
    server.serve(node);
  }

  async #close(): Promise<void> {
    await this.#opening;
    this.#open?.node.service.advertise(this.#settings.advertise ?? '');
    await this.#open?.server.close();
    if (this.#tls !== undefined) this.#open?.node.certificates.delete(this.#tls);
  }
}

const NAMES = {
  listen: true,
  advertise: true,
  redis: true,
  redisAdvertise: true,
  tls: true,
  insecure: true,
  server: true,
  limits: true,
} satisfies Record<keyof ServeOptions, true>;

const KNOWN = { '': Object.keys(NAMES), limits: Object.keys(SERVER_LIMITS) };

function check(options: ServeOptions, settings: DoorSettings): void {
  if (typeof options?.listen !== 'string')
    throw new TypeError('serve needs an object with an address: { listen: "127.0.0.1:2460" }');
  demandKnownOptions('serve', options, '', KNOWN);
  demandKnownOptions('serve', options.limits, 'limits', KNOWN);
  checkServerLimits({ ...SERVER_LIMITS, ...options.limits });
  const { listen, advertise = settings.advertise, server = 'auto' } = options;
  if (!['auto', 'uws', 'ws'].includes(server)) refuse(`server is 'auto', 'uws' or 'ws', not ${server}`);
  if (options.tls !== undefined) checkTls('serve', options.tls, false);
  checkAddress(listen, options, settings);
  if (options.redis !== undefined) checkAddress(options.redis, options, settings);
  if (options.redisAdvertise !== undefined) parseHostPort(options.redisAdvertise);
  if (advertise !== undefined) parseHostPort(advertise);
  else if (isWildcard(parseHostPort(listen).host))
    refuse(`clients cannot connect to ${listen}, and replicas tell them where to go. Give their address as advertise`);
}

function checkAddress(address: string, options: ServeOptions, { shared, protection }: DoorSettings): void {
  const { tls = protection.tls, insecure = protection.insecure } = options;
  checkExposure(address, 'clients', { ...protection, tls, insecure });
  if (shared && parseHostPort(address).port === 0)
    refuse('a shared store cannot listen on port 0: each holder would get another port. Name one');
}

function refuse(why: string): never {
  throw new EraftError('ERAFT_CONFIG', why);
}
