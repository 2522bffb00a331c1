// Test fixture: a real node with a Redis listener, and clients that are closed when the test ends.
import { connect } from 'node:net';
import { buffer } from 'node:stream/consumers';
import { Redis } from 'ioredis';
import type { StoreEnvironment } from '../../ts/embed/store.js';
import type { Store } from '../../ts/index.js';
import type { ServerLimits } from '../../ts/server/limits.js';
import { parseHostPort } from '../../ts/transport/address.js';
import { storesTest } from './stores.js';

export const HOST = '127.0.0.1';

export interface Door {
  readonly store: Store;
  readonly port: number;
  readonly redis: Redis;
  another(): Redis;
  metrics(): Promise<string>;
}

export function doorTest(
  name: string,
  body: (door: Door) => Promise<void>,
  o: { limits?: Partial<ServerLimits>; environment?: StoreEnvironment } = {},
): void {
  storesTest(name, async (open) => {
    const store = await open({}, o.environment);
    await store.ready();
    const { address, redisAddress = '' } = await store.serve({
      listen: `${HOST}:0`,
      redis: `${HOST}:0`,
      limits: o.limits,
    });
    const { port } = parseHostPort(redisAddress);
    const clients: Redis[] = [];
    const another = (): Redis => {
      const client = new Redis(port, HOST, { lazyConnect: true });
      clients.push(client);
      return client;
    };
    const metrics = async (): Promise<string> => await (await fetch(`http://${address}/metrics`)).text();
    try {
      await body({ store, port, redis: another(), another, metrics });
    } finally {
      for (const client of clients) client.disconnect();
    }
  });
}

/** Sends all lines in one write on a new connection, and returns all replies with each CRLF replaced by a space. */
export async function typed(port: number, ...lines: string[]): Promise<string> {
  const socket = connect(port, HOST).end(`${lines.join('\r\n')}\r\n`, 'latin1');
  return (await buffer(socket)).toString('latin1').replaceAll('\r\n', ' ').trimEnd();
}

/** Resolves with the next `count` messages that `subscriber` receives, each formatted as `channel message`. */
export function heard(subscriber: Redis, count: number): Promise<string[]> {
  return new Promise((resolve) => {
    const all: string[] = [];
    const hear = (...words: string[]): void => {
      if (all.push(words.slice(-2).join(' ')) === count) resolve([...all]);
    };
    subscriber.on('message', hear).on('pmessage', hear);
  });
}
