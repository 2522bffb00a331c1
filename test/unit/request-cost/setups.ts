// Starts the setups that cases.ts lists.
import assert from 'node:assert/strict';
import type { KeyValue } from '../../../ts/client.js';
import type { Operation, SetupName } from './cases.js';
import { type Machines, NODE_IDS } from './machines.js';
import { runUntil } from './virtual-timers.js';

const PREFIX = 'key/';
const SHARDS = 16;
const KEYS_PER_SHARD = 8;
export const KEYS = Array.from({ length: SHARDS * KEYS_PER_SHARD }, (_, i) => PREFIX + String(i).padStart(4, '0'));
const VALUE = Buffer.alloc(256, 'v');
/** More callers than this share connections. */
const CONNECTIONS_MAX = 100;

/** A get resolves to undefined if it has not found the key. */
export type Connection = Record<Operation, (key: string) => Promise<unknown>>;

export const SETUPS: Record<SetupName, (machines: Machines, callers: number) => Promise<Connection[]>> = {
  async client(machines, callers) {
    await machines.startCluster();
    return await connectClients(machines, callers);
  },

  async store(machines) {
    return [connectionTo(await machines.openStore())];
  },

  async user(machines, callers) {
    const { users } = await machines.startCluster({ auth: true, rootToken: 'the-root-token-of-the-measured-cluster' });
    await runUntil(users.add('app', { write: [PREFIX] }));
    const { token } = await runUntil(users.issue('app'));
    return await connectClients(machines, callers, token);
  },

  async shards(machines, callers) {
    const { cluster } = await machines.startCluster();
    for (const key of KEYS.filter((_, i) => i > 0 && i % KEYS_PER_SHARD === 0)) await runUntil(cluster.split(key));
    const { shards } = await runUntil(cluster.shards());
    assert.equal(shards.length, SHARDS);
    // Preferred leaders keep the counts independent of elections, and of the balancing of leaders.
    const leaderOf = (i: number): number => NODE_IDS[i % NODE_IDS.length] as number;
    await runUntil(Promise.all(shards.map(({ id }, i) => cluster.lead(leaderOf(i), { shard: id }))));
    // A client has a session with each shard, so a client for each caller would take long to warm up.
    return await connectClients(machines, callers / SHARDS);
  },

  async redis(machines, callers) {
    await machines.startCluster();
    return Array.from({ length: callers }, () => connectRedis(machines));
  },
};

function connectionTo(kv: KeyValue): Connection {
  return { get: (key) => kv.get(key), put: (key) => kv.put(key, VALUE) };
}

async function connectClients(machines: Machines, count: number, token?: string): Promise<Connection[]> {
  const connecting = Array.from({ length: Math.min(count, CONNECTIONS_MAX) }, () => machines.connect(token));
  return (await runUntil(Promise.all(connecting))).map(connectionTo);
}

const bulkString = (text: string | Buffer): string => `$${text.length}\r\n${text}\r\n`;
const redisCommand = (...words: (string | Buffer)[]): Buffer =>
  Buffer.from(`*${words.length}\r\n${words.map(bulkString).join('')}`);

/** The requests are encoded in advance, so that the client's allocations are not counted. */
const REDIS_COMMANDS = {
  get: { requests: new Map(KEYS.map((key) => [key, redisCommand('GET', key)])), reply: Buffer.from(bulkString(VALUE)) },
  put: { requests: new Map(KEYS.map((key) => [key, redisCommand('SET', key, VALUE)])), reply: Buffer.from('+OK\r\n') },
};

/** Returns a connection for one caller. */
function connectRedis(machines: Machines): Connection {
  let onReply: (reply: Buffer) => void;
  const send = machines.connectRedis((reply) => onReply(reply));
  const call = ({ requests, reply: expected }: (typeof REDIS_COMMANDS)[Operation], key: string): Promise<Buffer> =>
    new Promise((resolve, reject) => {
      onReply = (reply) => (reply.equals(expected) ? resolve(reply) : reject(new Error(`unexpected reply: ${reply}`)));
      send(requests.get(key) as Buffer);
    });
  return { get: (key) => call(REDIS_COMMANDS.get, key), put: (key) => call(REDIS_COMMANDS.put, key) };
}
