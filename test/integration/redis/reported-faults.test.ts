// Checks for faults of pipelining and backpressure that were reported against other Redis servers and proxies. The
// cases share one node, so each uses its own keys.

import assert from 'node:assert/strict';
import { connect } from 'node:net';
import { text } from 'node:stream/consumers';
import { KiB, MiB } from '../../../ts/base/limits.js';
import { array, bulk } from '../../../ts/redis/listener/replies.js';
import { eventually } from '../../support/eventually.js';
import { HOST, type RedisFixture, redisTest, sendInlineCommands } from '../../support/redis.js';

const range = (length: number): number[] => Array.from({ length }, (_, i) => i);

/** Sends the lines and QUIT. Unlike `sendInlineCommands`, it does not end the input, which could wake the server. */
async function sendAndQuit(port: number, ...lines: string[]): Promise<string> {
  const socket = connect(port, HOST);
  socket.write(`${lines.join('\r\n')}\r\nquit\r\n`);
  return (await text(socket)).replaceAll('\r\n', ' ').replace(/ \+OK $/, '');
}

const CASES: Record<string, (fixture: RedisFixture) => Promise<void>> = {
  // https://github.com/apache/kvrocks/issues/831
  'the commands behind a blocking pop run without further input': async ({ port, redis }) => {
    const replies = sendAndQuit(port, 'incr started', 'blpop q 0', 'blpop q 0', 'llen q');
    await eventually(async () => assert.equal(await redis.get('started'), '1'));
    await redis.rpush('q', 'a', 'b');
    assert.equal(await replies, ':1 *2 $1 q $1 a *2 $1 q $1 b :0');
  },

  // https://github.com/dragonflydb/dragonfly/issues/7650
  'a pipelined BRPOPLPUSH is answered while the next one blocks': async ({ redis, newClient }) => {
    const worker = newClient();
    const moves = range(8).map(() => worker.brpoplpush('jobs', 'active', 0));
    for (const [i, move] of moves.entries()) {
      await redis.lpush('jobs', i);
      assert.equal(await move, String(i));
    }
  },

  // https://github.com/valkey-io/valkey/issues/3198
  'concurrent pipelines of writes receive all their replies': async ({ port }) => {
    const run = async (client: number): Promise<void> => {
      const writes = range(100).map((i) => `set w${client}:${i} ${String(client).repeat(200)}`);
      const replies = await sendAndQuit(port, ...writes, `get w${client}:99`);
      assert.equal(replies, `${'+OK '.repeat(100)}$200 ${String(client).repeat(200)}`);
    };
    await Promise.all(range(8).map(run));
  },

  // https://github.com/dragonflydb/dragonfly/issues/3035
  'a pipeline can publish to its own subscription': async ({ port }) => {
    // Messages are not ordered with the reply to QUIT, so this counts them as they arrive.
    const socket = connect(port, HOST);
    socket.write(`hello 3\r\nsubscribe own\r\n${'publish own echo\r\n'.repeat(1_100)}ping finished\r\n`);
    let received = '';
    const isComplete = (): boolean => received.includes('finished') && received.match(/echo/g)?.length === 1_100;
    for await (const chunk of socket) {
      received += String(chunk);
      if (isComplete()) break;
    }
    assert.ok(isComplete());
  },

  // https://github.com/dragonflydb/dragonfly/issues/457
  'a pipelined transaction with a script completes': async ({ port }) => {
    const replies = await sendAndQuit(port, 'multi', 'set t v', 'eval "return 7" 1 t', 'get t', 'exec', 'del t');
    assert.equal(replies, '+OK +QUEUED +QUEUED +QUEUED *3 +OK :7 $1 v :1');
  },

  // https://github.com/dragonflydb/dragonfly/pull/7820
  'each combined command has its own outcome': async ({ port }) => {
    const replies = await sendAndQuit(port, 'setnx n 1', 'lpush n x', 'setnx n 5', 'incr n', 'set n 9 nx', 'get n');
    assert.match(replies, /^:1 -WRONGTYPE [^:]* :0 :2 \$-1 \$1 2$/);
  },

  // https://github.com/envoyproxy/envoy/issues/22972
  'QUIT follows the pending replies, and ends the pipeline': async ({ port, redis }) => {
    assert.equal(await sendInlineCommands(port, 'incr c', 'incr c', 'quit', 'incr c'), ':1 :2 +OK');
    assert.equal(await redis.get('c'), '2');
  },

  // https://github.com/dragonflydb/dragonfly/issues/5952
  'a client may send its whole pipeline before it reads': async ({ port, redis }) => {
    const value = 'v'.repeat(256 * KiB);
    const socket = connect(port, HOST);
    socket.write(`${array(['echo', value].map(bulk)).repeat(24)}incr sent\r\nquit\r\n`);
    await eventually(async () => assert.equal(await redis.get('sent'), '1'));
    assert.ok((await text(socket)) === `${bulk(value).repeat(24)}:1\r\n+OK\r\n`);
  },

  // https://github.com/redis/redis/issues/7676
  'readers that together exceed the memory are not disconnected': async ({ port, redis }) => {
    const value = 'r'.repeat(MiB);
    await redis.set('large', value);
    const replies = await Promise.all(range(16).map(() => sendAndQuit(port, 'get large')));
    assert.ok(replies.every((reply) => reply === `$${MiB} ${value}`));
  },

  // https://github.com/samaritan-proxy/samaritan/pull/33
  'a connection that breaks while its queue is full releases its memory': async ({ port, redis, metrics }) => {
    const socket = connect(port, HOST).on('error', () => undefined);
    socket.write(`incr full\r\nblpop never 0\r\n${'incr full\r\n'.repeat(3_000)}`);
    await eventually(async () => assert.equal(await redis.get('full'), '1'));
    socket.resetAndDestroy();
    await eventually(async () => assert.match(await metrics(), /pool_used_bytes\S*"redis"\S* 0\n/));
    assert.equal(await redis.get('full'), '1');
  },
};

redisTest(
  'faults that were reported against other servers do not occur',
  async (fixture) => {
    for (const [name, run] of Object.entries(CASES))
      await run(fixture).catch((cause: unknown) => {
        throw new Error(`failed: ${name}`, { cause });
      });
  },
  { tuning: { redisBytesTotalMax: 12 * MiB } },
);
