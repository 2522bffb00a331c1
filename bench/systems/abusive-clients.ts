// Clients that try to use as much of a node's time and memory as they can. They run in a worker process.
import { connect } from 'node:net';
import { text } from 'node:stream/consumers';
import { setTimeout as delay } from 'node:timers/promises';
import type { Client } from '../../ts/client.js';
import { type Build, importClient } from '../lib/builds.js';

/**
 * The store is split here. Scripts without keys run in the first shard, which they block by design, as they would block
 * a Redis server. The keys that the measured client reads, and all keys in this file, are in the second shard.
 */
const SPLIT_KEY = '0';
const LARGE_KEY = 'large';
const APPEND_KEY = 'target';
const RANGE_PREFIX = 'range-';

/** One iteration of an attack. Errors are expected, because the server may reject the requests. */
type Attack = (client: Client, node: NodeAddresses) => Promise<unknown>;

interface NodeAddresses {
  readonly endpoint: string;
  readonly redisPort: number;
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

export const ATTACKS: Readonly<Record<string, Attack>> = {
  reads: (client) => runConcurrently(CONCURRENT_READS, () => client.get(LARGE_KEY)),
  ranges: (client) => runConcurrently(4, () => client.deleteRange({ prefix: RANGE_PREFIX, limit: 10_000 })),
  scans: async (client) => {
    for (let n = 0; n < ABANDONED_SCANS; n += 1) {
      await client.scan({ gte: SPLIT_KEY, snapshot: true, pageBytes: 1 })[Symbol.asyncIterator]().next();
    }
  },
  downloads: (_, { endpoint }) => stallDownload(endpoint),
  appends: (client) => runConcurrently(CONCURRENT_APPENDS, () => client.append(APPEND_KEY, 'x')),
  scripts: (_, { redisPort }) => runEndlessScript(redisPort),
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
function runEndlessScript(redisPort: number): Promise<string> {
  return text(connect(redisPort, '127.0.0.1').end('EVAL "while true do end" 0\r\n'));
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

/** Writes the data that the attacks use. */
export async function prepareAttacks(client: Client): Promise<void> {
  await client.cluster.split(SPLIT_KEY);
  await Promise.all(Array.from({ length: 20_000 }, (_, i) => client.put(`${RANGE_PREFIX}${i}`, 'v'.repeat(100))));
  await client.put(LARGE_KEY, new Uint8Array(1024 * 1024));
  await client.put(APPEND_KEY, new Uint8Array(900_000));
}

/** Starts clients that take turns among the attacks and the nodes, and that run until the process is killed. */
export async function startAttacks(build: Build, nodes: readonly NodeAddresses[], names: string[], clients: number) {
  const { Client } = await importClient(build);
  const endpoints = nodes.map(({ endpoint }) => endpoint);
  let completed = 0;
  const repeat = async (client: Client, attack: Attack, node: NodeAddresses): Promise<never> => {
    for (;;) {
      await attack(client, node).catch(() => undefined);
      completed += 1;
      await delay(ATTACK_PAUSE_MS);
    }
  };
  const connected = await Promise.all(
    Array.from({ length: clients }, () => Client.connect(endpoints, { timeoutMs: 5_000 })),
  );
  for (const [i, client] of connected.entries())
    void repeat(client, ATTACKS[names[i % names.length] as string] as Attack, nodes[i % nodes.length] as NodeAddresses);
  return { completedIterations: (): number => completed };
}
