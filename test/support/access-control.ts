// Test fixture: a real node with access control enabled on all listeners. The test controls the node's wall clock.
import { Redis } from 'ioredis';
import type { Logger } from '../../ts/base/logger.js';
import { Client, type ClientOptions, type Rights } from '../../ts/client.js';
import type { ServeOptions, Store } from '../../ts/index.js';
import { type HttpAnswer, http } from './http.js';
import { freePort } from './ports.js';
import { type Open, storesTest } from './stores.js';

export const UNKNOWN = { code: 'ERAFT_UNAUTHENTICATED' };
export const FORBIDDEN = { code: 'ERAFT_FORBIDDEN' };
export const ROOT_TOKEN = 'the-root-token-of-all-these-tests';
export const HOUR_MS = 3_600_000;
/** Store options with small WAL segments, because the tests open many stores. */
export const SMALL = { storage: { segmentBytes: 16 * 1024 * 1024 } };

export interface Guarded {
  readonly store: Store;
  readonly port: number;
  readonly redisPort: number;
  readonly address: string;
  readonly peerAddress: string;
  readonly lines: Record<string, unknown>[];
  client(token: ClientOptions['token']): Promise<Client>;
  /** Returns a Redis client that does not reconnect. */
  redis(token: string): Redis;
  /**
   * Sends an HTTP request with `token` as the bearer token.
   *
   * @param request - The method, the path and an optional body, separated by spaces.
   */
  ask(token: string | undefined, request: string): Promise<HttpAnswer>;
  passTime(ms: number): void;
}

export const bearer = (token: string | undefined): Record<string, string> =>
  token ? { authorization: `Bearer ${token}` } : {};

/** Creates a user with the given rights, and returns a new token for that user. */
export async function tokenOf(
  { users }: Store,
  name: string,
  rights: Partial<Rights>,
  ttlMs?: number,
): Promise<string> {
  await users.add(name, rights);
  return (await users.issue(name, { ttlMs })).token;
}

/** Registers a test that runs `body` against a new node with access control enabled. */
export function guardedTest(
  name: string,
  body: (node: Guarded, open: Open, dir: string) => Promise<void>,
  serve: Partial<ServeOptions> = {},
): void {
  storesTest(name, async (open, dir) => {
    const [port, redisPort, peerAddress] = [await freePort(), await freePort(), `127.0.0.1:${await freePort()}`];
    const lines: Guarded['lines'] = [];
    const log: Logger['info'] = (message, fields) => void lines.push({ message, ...fields });
    const logger = { debug: log, info: log, warn: log, error: log };
    let now = Date.now();
    const store = await open(
      { ...SMALL, auth: true, rootToken: ROOT_TOKEN, listen: peerAddress, logger },
      { environment: { unixMs: () => now } },
    );
    const { address } = await store.serve({ listen: `127.0.0.1:${port}`, redis: `127.0.0.1:${redisPort}`, ...serve });
    const ends: (() => unknown)[] = [];
    const node: Guarded = {
      ...{ store, port, redisPort, address, peerAddress, lines },
      async client(token) {
        const client = await Client.connect(address, { token, timeoutMs: 30_000 });
        ends.push(() => client.close({ timeoutMs: 1 }));
        return client;
      },
      redis(password) {
        const redis = new Redis(redisPort, '127.0.0.1', { password, retryStrategy: () => null });
        ends.push(() => redis.status === 'end' || redis.disconnect());
        return redis;
      },
      ask(token, request) {
        const [method = '', path = '', body = ''] = request.split(' ');
        return http(port, path, { method, body, headers: bearer(token) });
      },
      passTime(ms) {
        now += ms;
      },
    };
    try {
      await body(node, open, dir);
    } finally {
      await Promise.all(ends.map((end) => end()));
    }
  });
}
