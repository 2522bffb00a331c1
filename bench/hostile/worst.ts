// The child process of bench:hostile that runs the abusive clients. It exits when its standard input closes.
import { connect } from 'node:net';
import { setTimeout as delay } from 'node:timers/promises';
import { Client } from '../../ts/client/client.js';
import { startedAs } from '../lib/command.js';
import { KINDS, LARGE_KEY, RANGE_PREFIX, TARGET_KEY } from './keys.js';

/** One iteration of an attack. Errors are expected, because the server may reject the requests. */
type Worst = (client: Client, endpoint: string) => Promise<unknown>;

const READS_AT_ONCE = 64;
const APPENDS_AT_ONCE = 1_000;
const SCANS_HELD = 8;
const UNREAD_MS = 10_000;
/** The pause between iterations, so that a client whose requests are rejected does not spin. */
const REFUSED_PAUSE_MS = 10;

const WORST: Readonly<Record<(typeof KINDS)[number], Worst>> = {
  reads: (client) => settled(READS_AT_ONCE, () => client.get(LARGE_KEY)),
  ranges: (client) => settled(4, () => client.deleteRange({ prefix: RANGE_PREFIX, limit: 10_000 })),
  scans: async (client) => {
    for (let n = 0; n < SCANS_HELD; n += 1) {
      await client.scan({ snapshot: true, pageBytes: 1 })[Symbol.asyncIterator]().next();
    }
  },
  downloads: (_, endpoint) => unreadDownload(endpoint),
  appends: (client) => settled(APPENDS_AT_ONCE, () => client.append(TARGET_KEY, 'x')),
};

function settled(count: number, call: () => Promise<unknown>): Promise<unknown> {
  return Promise.allSettled(Array.from({ length: count }, call));
}

/** Requests a full scan over HTTP and never reads the response. */
function unreadDownload(endpoint: string): Promise<void> {
  const [host = '', port] = endpoint.split(':');
  return new Promise((resolve) => {
    const socket = connect(Number(port), host);
    const timer = setTimeout(() => socket.destroy(), UNREAD_MS);
    socket.on('error', () => undefined);
    socket.once('close', () => {
      clearTimeout(timer);
      resolve();
    });
    socket.pause();
    socket.write('GET /v1/scan HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n');
  });
}

async function misbehave(endpoints: readonly string[], worst: Worst, index: number): Promise<never> {
  const client = await Client.connect(endpoints, { timeoutMs: 5_000 });
  for (;;) {
    await worst(client, endpoints[index % endpoints.length] ?? '').catch(() => undefined);
    await delay(REFUSED_PAUSE_MS);
  }
}

/** @param argv - The number of clients, the comma-separated attack kinds, and then the endpoints. */
async function main([clients = '1', only = '', ...endpoints]: readonly string[]): Promise<number> {
  process.stdin.resume().once('end', () => process.exit(0));
  const kinds = KINDS.filter((kind) => only.split(',').includes(kind)).map((kind) => WORST[kind]);
  const one = (_: unknown, i: number): Promise<never> => misbehave(endpoints, kinds[i % kinds.length] as Worst, i);
  await Promise.all(Array.from({ length: Number(clients) }, one));
  return 0;
}

await startedAs(import.meta.url, main);
