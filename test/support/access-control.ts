// Test fixture: a real node with access control enabled on all listeners. The test controls the node's wall clock.
import { setTimeout as delay } from 'node:timers/promises';
import { Redis } from 'ioredis';
import type { Logger } from '../../ts/base/logger.js';
import { Client, type ClientOptions, type Rights } from '../../ts/client.js';
import type { ServeOptions, Store, StoreOptions } from '../../ts/index.js';
import { STATE_INTERVAL_MS } from '../../ts/server/threads/listener-threads.js';
import { type HttpResponse, http, LISTENER_THREADS } from './http.js';
import { freePort } from './ports.js';
import { type OpenStore, storeTest } from './stores.js';

// Error matchers for `assert.rejects`.
export const UNAUTHENTICATED = { code: 'ERAFT_UNAUTHENTICATED' };
export const FORBIDDEN = { code: 'ERAFT_FORBIDDEN' };
export const ROOT_TOKEN = 'the-root-token-of-all-these-tests';
export const HOUR_MS = 3_600_000;
/** Store options with small WAL segments, which save disk space because the tests open many stores. */
export const SMALL_STORE_OPTIONS = { tuning: { segmentBytes: 21 * 1024 * 1024 } };

export interface AuthNode {
  readonly store: Store;
  /** The port for HTTP and WebSocket clients. `address` is the same endpoint as host:port. */
  readonly port: number;
  readonly redisPort: number;
  readonly address: string;
  /** Set if the test has asked for a peer port. */
  readonly peerAddress: string | undefined;
  readonly logLines: Record<string, unknown>[];
  client(token: ClientOptions['token']): Promise<Client>;
  /** Returns a Redis client that does not reconnect. */
  redis(token: string): Redis;
  /**
   * Sends an HTTP request with `token` as the bearer token.
   *
   * @param request - The method, the path and an optional body, separated by spaces.
   */
  httpRequest(token: string | undefined, request: string): Promise<HttpResponse>;
  /** Resolves when each listener thread has finished its current turn, and has received the node's earlier messages. */
  syncListeners(): Promise<void>;
  /** Resolves when the listeners know the new time. */
  advanceClock(ms: number): Promise<void>;
}

type AuthNodeOptions = Partial<ServeOptions> &
  Pick<StoreOptions, 'tuning'> & {
    /** A new node with a peer port waits four seconds for a former cluster before it bootstraps. */
    readonly hasPeerPort?: boolean;
  };

export const bearerHeader = (token: string | undefined): Record<string, string> =>
  token ? { authorization: `Bearer ${token}` } : {};

/** Creates a user with the given rights, and returns a new token for that user. */
export async function createUserWithToken(
  { users }: Store,
  name: string,
  rights: Partial<Rights>,
  ttlMs?: number,
): Promise<string> {
  await users.add(name, rights);
  return (await users.issue(name, { ttlMs })).token;
}

/**
 * Registers a test that runs `body` against a new node with access control enabled. `body` also receives a function
 * that opens further stores, and the test's temporary directory.
 */
export function authNodeTest(
  name: string,
  body: (node: AuthNode, open: OpenStore, dir: string) => Promise<void>,
  { tuning, hasPeerPort = false, ...serveOptions }: AuthNodeOptions = {},
): void {
  storeTest(name, async (open, dir) => {
    const [port, redisPort] = [await freePort(), await freePort()];
    const peerAddress = hasPeerPort ? `127.0.0.1:${await freePort()}` : undefined;
    const logLines: AuthNode['logLines'] = [];
    const log: Logger['info'] = (message, fields) => void logLines.push({ message, ...fields });
    const logger = { debug: log, info: log, warn: log, error: log };
    let now = Date.now();
    const store = await open(
      {
        tuning: { ...SMALL_STORE_OPTIONS.tuning, ...tuning },
        auth: true,
        rootToken: ROOT_TOKEN,
        peerListen: peerAddress,
        logger,
      },
      { environment: { unixMs: () => now } },
    );
    const { address } = await store.serve({
      listen: `127.0.0.1:${port}`,
      redisListen: `127.0.0.1:${redisPort}`,
      ...serveOptions,
    });
    const cleanups: (() => unknown)[] = [];
    const node: AuthNode = {
      ...{ store, port, redisPort, address, peerAddress, logLines },
      async client(token) {
        // A request that is resent after a pause of the node would be charged and audited twice.
        const client = await Client.connect(address, { token, timeoutMs: 30_000, silenceMs: 30_000 });
        cleanups.push(() => client.close({ timeoutMs: 1 }));
        return client;
      },
      redis(password) {
        const redis = new Redis(redisPort, '127.0.0.1', { password, retryStrategy: () => null });
        cleanups.push(() => redis.status === 'end' || redis.disconnect());
        return redis;
      },
      httpRequest(token, request) {
        const [method = '', path = '', body = ''] = request.split(' ');
        return http(port, path, { method, body, headers: bearerHeader(token) });
      },
      async syncListeners() {
        // The response has to wait for the metrics of every listener thread.
        if (LISTENER_THREADS > 0) await node.httpRequest(ROOT_TOKEN, 'GET /metrics');
      },
      async advanceClock(ms) {
        now += ms;
        if (LISTENER_THREADS === 0) return;
        // The node sends its state, which includes the time, to the listener threads at this interval.
        await delay(STATE_INTERVAL_MS);
        await node.syncListeners();
      },
    };
    try {
      await body(node, open, dir);
    } finally {
      await Promise.all(cleanups.map((cleanup) => cleanup()));
    }
  });
}
