// Well-behaved clients that together need far more memory than the listener has must all get their replies.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { connect, type Socket } from 'node:net';
import { MiB } from '../../../ts/base/limits.js';
import { array, bulk, integer, OK, QUEUED } from '../../../ts/redis/listener/replies.js';
import { encodeCommand } from '../../../ts/redis/proto/reads.js';
import { eventually } from '../../support/eventually.js';
import { HOST, type RedisFixture, redisTest } from '../../support/redis.js';

const OPTIONS = { tuning: { redisBytesTotalMax: 8 * MiB } };
const CLIENTS = 24;
const VALUE = 'v'.repeat(1_000_000);
const PIECE = VALUE.slice(0, 10_000);
const times = <T>(count: number, item: T): T[] => Array(count).fill(item);
const LONG_KEYS = Array.from({ length: 500 }, (_, i) => `k${1_000 + i}`.padEnd(4_000, 'x'));
const encode = (commands: string[][]): Buffer =>
  Buffer.concat(commands.map((words) => encodeCommand(words.map((word) => Buffer.from(word)))));

/** What each client sends, and the replies that it expects. */
const LOADS: Record<string, () => [commands: string[][], replies: string]> = {
  'a large argument': () => [[['strlen', VALUE.repeat(4)]], integer(0)],
  'pipelined large writes': () => [times(2, ['set', 'b', VALUE]), OK.repeat(2)],
  'many arguments': () => [[['hset', 'hash', ...times(200, ['f', PIECE]).flat()]], integer(0)],
  'a long transaction': () => [
    [['multi'], ...times(200, ['set', 'b', PIECE]), ['discard']],
    OK + QUEUED.repeat(200) + OK,
  ],
  'pipelined large reads': () => [times(6, ['get', 'a']), bulk(VALUE).repeat(6)],
  'large reads of several shards': () => [
    times(2, [
      ['get', 'a'],
      ['get', 'z'],
    ]).flat(),
    bulk(VALUE).repeat(4),
  ],
  'a reply that is read in parts': () => [[['mget', ...times(3, ['a', 'z']).flat()]], array(times(6, bulk(VALUE)))],
  'a streamed reply': () => [[['lrange', 'list', '0', '-1']], array(times(3, bulk(VALUE)))],
  'a listing of keys': () => [[['keys', 'k*']], array(LONG_KEYS.map(bulk))],
  'a blocking read': () => [
    [['xread', 'block', '0', 'streams', 's', '0']],
    array([array([bulk('s'), array([array([bulk('1-1'), array([bulk('f'), bulk(VALUE)])])])])]),
  ],
};

async function expectReplies(socket: Socket, expected: Buffer, name: string): Promise<void> {
  let offset = 0;
  for await (const chunk of socket) {
    assert.ok(chunk.equals(expected.subarray(offset, offset + chunk.length)), `${name}: ${chunk.subarray(0, 100)}`);
    offset += chunk.length;
    if (offset === expected.length) return;
  }
  assert.fail(`${name}: disconnected after ${offset} bytes`);
}

function send(port: number, bytes: Uint8Array): Socket {
  const socket = connect(port, HOST).on('error', () => undefined);
  socket.write(bytes);
  return socket;
}

const metricOf = async ({ metrics }: RedisFixture, pattern: string): Promise<number> =>
  Number(new RegExp(`^eraft_${pattern}\\S* (\\d+)$`, 'm').exec(await metrics())?.[1]);
const USED_BYTES = 'pool_used_bytes\\S*"redis"';

redisTest(
  'clients that need more memory than there is wait, and all get their replies',
  async (fixture) => {
    const { redis, store, port } = fixture;
    await store.cluster.split('m');
    await redis
      .pipeline()
      .set('a', VALUE)
      .set('z', VALUE)
      .hset('hash', 'f', '')
      .xadd('s', '1-1', 'f', VALUE)
      .rpush('list', ...times(3, VALUE))
      .exec();
    await Promise.all(LONG_KEYS.map((key) => redis.set(key, '')));
    for (const [name, load] of Object.entries(LOADS)) {
      const [commands, replies] = load();
      const [request, expected] = [encode(commands), Buffer.from(replies)];
      const sockets = times(CLIENTS, request).map((bytes) => send(port, bytes));
      // Small requests are served although no large reply is being read.
      await Promise.race(sockets.map((socket) => once(socket, 'readable')));
      assert.deepEqual([await redis.set('small', name), await redis.get('small')], ['OK', name]);
      await Promise.all(sockets.map((socket) => expectReplies(socket, expected, name)));
    }
    await eventually(async () => assert.equal(await metricOf(fixture, USED_BYTES), 0));
  },
  OPTIONS,
);

redisTest(
  'writes with large replies wait while unread replies fill the memory, and all get their replies',
  async (fixture) => {
    const { redis, port } = fixture;
    await redis.set('a', VALUE);
    const request = encode([['multi'], ...times(5, ['getex', 'a']), ['set', 'b', ''], ['exec']]);
    const expected = Buffer.from(OK + QUEUED.repeat(6) + array([...times(5, bulk(VALUE)), OK]));
    const startHalf = async (): Promise<Socket[]> => {
      const sockets = times(CLIENTS / 2, request).map((bytes) => send(port, bytes));
      await Promise.all(sockets.map((socket) => once(socket, 'readable')));
      // This write follows the transactions in the log, unless they wait for memory.
      await redis.del('b');
      return sockets;
    };
    // A write that has started cannot wait. The replies of half the clients fit into the 64 MiB that are tolerated.
    const first = await startHalf();
    await eventually(async () => assert.ok((await metricOf(fixture, USED_BYTES)) >= OPTIONS.tuning.redisBytesTotalMax));
    const second = await startHalf();

    await Promise.all([...first, ...second].map((socket) => expectReplies(socket, expected, 'a transaction')));
    assert.equal(await redis.exists('b'), 1, 'a transaction has waited until replies were read');
    await eventually(async () => assert.equal(await metricOf(fixture, USED_BYTES), 0));
  },
  OPTIONS,
);

redisTest(
  'clients that stop in the middle of a request are disconnected when another one waits for their memory',
  async (fixture) => {
    const request = encode([['echo', VALUE.repeat(4)]]);
    // Each reserves more than a thread's pool allows, and at least two of them share a thread.
    const stalled = times(3, request.subarray(0, 100_000)).map((bytes) => send(fixture.port, bytes).resume());
    await Promise.race(stalled.map((socket) => new Promise((resolve) => socket.on('close', resolve))));
    await eventually(async () => assert.ok((await metricOf(fixture, 'redis_connections_dropped_total')) > 0));
    for (const socket of stalled) socket.destroy();
    await expectReplies(send(fixture.port, request), Buffer.from(bulk(VALUE.repeat(4))), 'the complete request');
    await eventually(async () => assert.equal(await metricOf(fixture, USED_BYTES), 0));
  },
  OPTIONS,
);

for (const [limit, pings, options] of [
  ['the pool', 0, OPTIONS],
  ['its pipeline', 1_024, {}],
] as const)
  redisTest(
    `a blocked client whose input does not fit into ${limit} is disconnected, and pops nothing`,
    async ({ port, redis }) => {
      const commands = [['blpop', 'jobs', '0'], ...times(pings, ['ping']), ['strlen', VALUE.repeat(7)]];
      const socket = send(port, encode(commands)).resume();
      await new Promise((resolve) => socket.on('close', resolve));
      await redis.rpush('jobs', 'job');
      assert.equal(await redis.llen('jobs'), 1);
    },
    options,
  );
