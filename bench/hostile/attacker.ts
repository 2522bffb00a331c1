// The child process of bench:hostile that runs the abusive clients. It exits when its standard input closes.
import { connect } from 'node:net';
import { text } from 'node:stream/consumers';
import { setTimeout as delay } from 'node:timers/promises';
import { Client } from '../../ts/client/client.js';
import { runIfMain } from '../lib/command.js';
import { APPEND_KEY, ATTACK_KINDS, LARGE_KEY, RANGE_PREFIX, SPLIT_KEY } from './keys.js';

/** One iteration of an attack. Errors are expected, because the server may reject the requests. */
type Attack = (client: Client, node: NodeAddresses) => Promise<unknown>;

interface NodeAddresses {
  readonly endpoint: string;
  readonly redisAddress: string;
}

const CONCURRENT_READS = 64;
const CONCURRENT_APPENDS = 1_000;
const ABANDONED_SCANS = 8;
const STALL_MS = 10_000;
/** The pause between iterations, so that a client whose requests are rejected does not spin. */
const ATTACK_PAUSE_MS = 10;

/**
 * Keys that all have the same FxHash, the unkeyed hash function that is common in Rust. The eight bytes in the middle
 * make it ignore the last eight.
 */
const COLLIDING_KEYS = Array.from({ length: 1_000 }, (_, i) =>
  Buffer.from(`collisions------\x44\x73\x70\x03\x2e\x8a\x19\x13${String(i).padStart(8, '0')}`, 'latin1'),
);

/** Keys in ascending order, which turn an unbalanced search tree into a list. */
const SORTED_KEYS = Array.from({ length: 1_000 }, (_, i) => `sorted-${String(i).padStart(8, '0')}`);

const ATTACKS: Readonly<Record<(typeof ATTACK_KINDS)[number], Attack>> = {
  reads: (client) => runConcurrently(CONCURRENT_READS, () => client.get(LARGE_KEY)),
  ranges: (client) => runConcurrently(4, () => client.deleteRange({ prefix: RANGE_PREFIX, limit: 10_000 })),
  scans: async (client) => {
    for (let n = 0; n < ABANDONED_SCANS; n += 1) {
      await client.scan({ gte: SPLIT_KEY, snapshot: true, pageBytes: 1 })[Symbol.asyncIterator]().next();
    }
  },
  downloads: (_, { endpoint }) => stallDownload(endpoint),
  appends: (client) => runConcurrently(CONCURRENT_APPENDS, () => client.append(APPEND_KEY, 'x')),
  scripts: (_, { redisAddress }) => runEndlessScript(redisAddress),
  collisions: (client) => Promise.allSettled(COLLIDING_KEYS.map((key) => client.increment(key))),
  sorted: watchSortedKeys,
};

function runConcurrently(count: number, call: () => Promise<unknown>): Promise<unknown> {
  return Promise.allSettled(Array.from({ length: count }, call));
}

/** Watches `SORTED_KEYS`, one watch per key, and then cancels all watches at once. */
function watchSortedKeys(client: Client): Promise<unknown> {
  const watch = async (key: string): Promise<void> => {
    for await (const _ of client.watch({ key, signal: AbortSignal.timeout(STALL_MS) }));
  };
  return Promise.allSettled(SORTED_KEYS.map(watch));
}

/** Runs a script that uses up its whole cost budget, and waits for the error. */
function runEndlessScript(redisAddress: string): Promise<string> {
  const [host = '', port] = redisAddress.split(':');
  return text(connect(Number(port), host).end('EVAL "while true do end" 0\r\n'));
}

/** Requests a full scan over HTTP and never reads the response. */
function stallDownload(endpoint: string): Promise<void> {
  const [host = '', port] = endpoint.split(':');
  return new Promise((resolve) => {
    const socket = connect(Number(port), host);
    const timer = setTimeout(() => socket.destroy(), STALL_MS);
    socket.on('error', () => undefined);
    socket.once('close', () => {
      clearTimeout(timer);
      resolve();
    });
    socket.pause();
    socket.write(`GET /v1/scan?gte=${SPLIT_KEY} HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n`);
  });
}

async function redisAddressOf(endpoint: string): Promise<string> {
  const response = await fetch(`http://${endpoint}/v1/status`);
  const { nodes } = (await response.json()) as { nodes: { address: string; redisAddress?: string }[] };
  const redisAddress = nodes.find(({ address }) => address === endpoint)?.redisAddress;
  if (redisAddress === undefined) throw new Error(`the node at ${endpoint} has no Redis listener`);
  return redisAddress;
}

async function runAttacker(endpoints: readonly string[], attack: Attack, index: number): Promise<never> {
  const client = await Client.connect(endpoints, { timeoutMs: 5_000 });
  const endpoint = endpoints[index % endpoints.length] ?? '';
  const node = { endpoint, redisAddress: await redisAddressOf(endpoint) };
  for (;;) {
    await attack(client, node).catch(() => undefined);
    await delay(ATTACK_PAUSE_MS);
  }
}

/** @param argv - The number of clients, the comma-separated attack kinds, and then the endpoints. */
async function main([clients = '1', only = '', ...endpoints]: readonly string[]): Promise<number> {
  process.stdin.resume().once('end', () => process.exit(0));
  const attacks = ATTACK_KINDS.filter((kind) => only.split(',').includes(kind)).map((kind) => ATTACKS[kind]);
  const startAttacker = (_: unknown, i: number): Promise<never> =>
    runAttacker(endpoints, attacks[i % attacks.length] as Attack, i);
  await Promise.all(Array.from({ length: Number(clients) }, startAttacker));
  return 0;
}

await runIfMain(import.meta.url, main);
