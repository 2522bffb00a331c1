// Typical workloads for third-party Redis packages, each configured as its documentation describes.
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { once } from 'node:events';
import { createServer, type Server as HttpServer } from 'node:http';
import { createRequire } from 'node:module';
import type { AddressInfo } from 'node:net';
import { promisify } from 'node:util';
import fastifyRateLimit from '@fastify/rate-limit';
import KeyvRedis from '@keyv/redis';
import { createAdapter } from '@socket.io/redis-adapter';
import { createCache } from 'cache-manager';
import { RedisStore as SessionStore } from 'connect-redis';
import express from 'express';
import { rateLimit } from 'express-rate-limit';
import session from 'express-session';
import Fastify from 'fastify';
import { Redis } from 'ioredis';
import { Redis as Redis6 } from 'ioredis6';
import { Keyv } from 'keyv';
import { RedisStore as LimitStore, type RedisReply } from 'rate-limit-redis';
import { RateLimiterRedis } from 'rate-limiter-flexible';
import { createClient, createSentinel } from 'redis';
import { Server } from 'socket.io';
import { io } from 'socket.io-client';
import { createStorage } from 'unstorage';
import redisDriver from 'unstorage/drivers/redis';
import { HOST as host } from '../support/redis.js';

export interface Way {
  /** The Redis ports of the followers, which are not killed. */
  readonly ports: readonly number[];
  /** If set, clients discover the leader through these Sentinel addresses instead of using `ports`. */
  readonly sentinels: { host: string; port: number }[] | undefined;
  atEnd(close: () => unknown): void;
}

/**
 * Writes data under the unused name `name`. Returns a check that the data still exists, which may be called only once.
 */
export type Work = (name: string) => Promise<() => Promise<void>>;

const Redlock = createRequire(import.meta.url)('redlock'); // The package has no type declarations.
const HOUR = 3_600_000;
const name = 'mymaster';
const ignore = (): void => undefined;

function ioOptions({ sentinels, ports }: Way, node = 0) {
  return sentinels ? { name, sentinels: [...sentinels] } : { host, port: ports[node] ?? 0 };
}

function ioredis(way: Way, node = 0, Version = Redis): Redis {
  const client = new Version(ioOptions(way, node)).on('error', ignore);
  way.atEnd(() => client.disconnect());
  return client;
}

async function nodeRedis({ sentinels, ports, atEnd }: Way) {
  const plain = () => createClient({ url: `redis://${host}:${ports[0]}` });
  const client = sentinels
    ? (createSentinel({ name, sentinelRootNodes: [...sentinels] }) as unknown as ReturnType<typeof plain>)
    : plain();
  atEnd(() => client.destroy());
  await client.on('error', ignore).connect();
  return client;
}

function keyv({ sentinels, ports, atEnd }: Way): Keyv {
  const store = new KeyvRedis(sentinels ? { name, sentinelRootNodes: [...sentinels] } : `redis://${host}:${ports[0]}`);
  atEnd(() => store.disconnect(true));
  return new Keyv({ store }).on('error', ignore);
}

async function listening(way: Way, server: HttpServer): Promise<string> {
  await once(server.listen(0, host), 'listening');
  way.atEnd(() => server.close().closeAllConnections());
  return `http://${host}:${(server.address() as AddressInfo).port}`;
}

function counting(redis: Redis): Work {
  return async (key) => {
    assert.deepEqual((await redis.multi().set(key, 1, 'PX', HOUR).incr(key).exec())?.flat(), [null, 'OK', null, 2]);
    return async () => assert.equal(await redis.get(key), '2');
  };
}

/** Returns the workload for a rate limiter that allows two requests per user. */
function limited(statusOf: (user: string) => Promise<number>): Work {
  return async (user) => {
    assert.deepEqual([await statusOf(user), await statusOf(user)], [200, 200]);
    return async () => assert.equal(await statusOf(user), 429);
  };
}

export const PACKAGES: Readonly<Record<string, (way: Way) => Work | Promise<Work>>> = {
  'ioredis 5': (way) => counting(ioredis(way)),
  'ioredis 6': (way) => counting(ioredis(way, 0, Redis6 as unknown as typeof Redis)),

  async 'node-redis'(way) {
    const redis = await nodeRedis(way);
    return async (key) => {
      assert.deepEqual(await redis.multi().set(key, 1).incr(key).exec(), ['OK', 2]);
      return async () => assert.deepEqual(await redis.mGet([key, 'none']), ['2', null]);
    };
  },

  'redis-cli'({ ports, sentinels }) {
    const at = async (port: unknown, ...words: string[]) =>
      (await promisify(execFile)('redis-cli', ['-p', `${port}`, ...words])).stdout.trim();
    const master = async () => (await at(ports[0], 'sentinel', 'get-master-addr-by-name', name)).split('\n')[1];
    const cli = async (...words: string[]) => await at(sentinels ? await master() : ports[0], ...words);
    return async (key) => {
      assert.equal(await cli('-3', 'incr', key), '1');
      return async () => assert.equal(await cli('--scan', '--pattern', key), key);
    };
  },

  async 'connect-redis'(way) {
    const store = new SessionStore({ client: await nodeRedis(way) });
    const app = express()
      .set('env', 'test')
      .use(session({ store, secret: 's', resave: false, saveUninitialized: false }));
    app.get('/', (request, response) => response.send(Object.assign(request.session, request.query).user));
    const url = await listening(way, createServer(app));
    return async (user) => {
      const login = await fetch(`${url}?user=${user}`);
      await login.text();
      const headers = { cookie: login.headers.get('set-cookie') ?? '' };
      const isKnown = async () => assert.equal(await (await fetch(url, { headers })).text(), user);
      await isKnown();
      return isKnown;
    };
  },

  '@keyv/redis'(way) {
    const cache = keyv(way);
    return async (key) => {
      await cache.setMany([{ key, value: { n: 1 }, ttl: HOUR }]);
      assert.equal(await cache.has(key), true);
      return async () => {
        assert.deepEqual(await cache.getMany([key, 'none']), [{ n: 1 }, undefined]);
        assert.equal(await cache.delete(key), true);
      };
    };
  },

  'cache-manager'(way) {
    const cache = createCache({ stores: [keyv(way)], ttl: HOUR });
    return async (key) => {
      await cache.wrap(key, () => 'first');
      assert.equal(await cache.get(key), 'first');
      return async () => assert.equal(await cache.wrap(key, () => 'second'), 'first');
    };
  },

  unstorage(way) {
    const driver = redisDriver({ base: 'app', ...ioOptions(way) });
    driver.getInstance?.().on('error', ignore);
    const storage = createStorage({ driver });
    way.atEnd(() => storage.dispose());
    return async (folder) => {
      await storage.setItem(`${folder}:a`, { n: 1 }, { ttl: 3_600 });
      return async () => {
        assert.deepEqual(await storage.getKeys(folder), [`${folder}:a`]);
        assert.deepEqual(await storage.getItem(`${folder}:a`), { n: 1 });
      };
    };
  },

  redlock(way) {
    const redlock = new Redlock([ioredis(way)], { retryCount: 0 });
    return async (key) => {
      const lock = await redlock.lock(key, HOUR);
      return async () => {
        await assert.rejects(redlock.lock(key, HOUR), { name: 'LockError' });
        await (await lock.extend(HOUR)).unlock();
        await redlock.lock(key, HOUR);
      };
    };
  },

  async 'rate-limit-redis'(way) {
    const redis = ioredis(way);
    const store = new LimitStore({
      sendCommand: (command = '', ...args: string[]) => redis.call(command, ...args) as Promise<RedisReply>,
    });
    const app = express().use(rateLimit({ store, limit: 2, windowMs: HOUR, keyGenerator: ({ url }) => url }));
    const url = await listening(way, createServer(app.use((_, response) => response.end())));
    return limited(async (user) => (await fetch(`${url}/${user}`, { method: 'HEAD' })).status);
  },

  'rate-limiter-flexible'(way) {
    const limiter = new RateLimiterRedis({ storeClient: ioredis(way), points: 2, duration: 3_600 });
    return limited((user) =>
      limiter.consume(user).then(
        () => 200,
        (why) => (why instanceof Error ? Promise.reject(why) : 429),
      ),
    );
  },

  async '@fastify/rate-limit'(way) {
    const app = Fastify();
    await app.register(fastifyRateLimit, {
      redis: ioredis(way),
      max: 2,
      timeWindow: HOUR,
      keyGenerator: ({ url }) => url,
    });
    app.get('/*', () => 'ok');
    return limited(async (user) => (await app.inject(`/${user}`)).statusCode);
  },

  async '@socket.io/redis-adapter'(way) {
    const start = async (node: number) => {
      const [http, subscriber] = [createServer(), ioredis(way, node)];
      const server = new Server(http, { adapter: createAdapter(ioredis(way, node), subscriber) });
      await subscriber.ping();
      return { server, url: await listening(way, http) };
    };
    const [one, other] = [await start(0), await start(1)];
    const browser = io(other.url, { transports: ['websocket'] }).on('news', (text, answer) => answer(text));
    way.atEnd(() => browser.close());
    await new Promise<void>((resolve) => browser.once('connect', resolve));
    return async (text) => {
      assert.deepEqual(await one.server.timeout(5_000).emitWithAck('news', text), [text]);
      return async () =>
        assert.deepEqual(
          (await one.server.fetchSockets()).map(({ id }) => id),
          [browser.id],
        );
    };
  },
};
