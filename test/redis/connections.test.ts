// Tests Redis clients that send malformed input, use too many resources or lack permissions.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { connect } from 'node:net';
import { test } from 'node:test';
import { fromLatin1 } from '../../ts/base/bytes.js';
import { MiB } from '../../ts/base/limits.js';
import type { AccessPolicy, Permission } from '../../ts/kv/access/access.js';
import { array, bulk, RedisError, toByteString } from '../../ts/redis/replies.js';
import { RequestReader, type Args } from '../../ts/redis/request-reader.js';
import { fc } from '../support/fast-check.js';
import { goldenFile } from '../support/golden.js';
import { goldenReplies } from '../support/messages.js';
import { doorTest, HOST, heard, typed } from '../support/redis.js';

const goldenReply = goldenReplies(goldenFile(import.meta.url));

function read(text: string, chunkBytes: number): string[][] {
  const [reader, requests] = [new RequestReader(), [] as Args[]];
  try {
    for (let at = 0; at < text.length; at += chunkBytes) {
      reader.append(fromLatin1(text.slice(at, at + chunkBytes)));
      for (let words = reader.next(); words !== undefined; words = reader.next()) requests.push(words);
    }
  } catch (error) {
    assert.ok(error instanceof RedisError, String(error));
  }
  return requests.map((words) => words.map(toByteString));
}

test('requests parse identically for any chunk size and any trailing bytes', () => {
  const word = fc.string({ unit: fc.constantFrom('*1\r\n', '$1\r\n', '\r\n', ...'*$-01 "\r\n\xff') });
  const requests = fc.array(fc.array(word, { minLength: 1 }));
  const property = fc.property(requests, word, fc.integer({ min: 1, max: 40 }), (all, rest, chunkBytes) => {
    const text = all.map((words) => array(words.map(bulk))).join('') + rest;
    assert.deepEqual(read(text, chunkBytes).slice(0, all.length), all);
    assert.deepEqual(read(text, chunkBytes), read(text, MiB));
  });
  fc.assert(property, { numRuns: 500 });
});

doorTest('a protocol error closes the connection after the replies to earlier commands', async ({ port, redis }) => {
  for (const bad of [
    '*99999999999',
    '*1\r\n*1',
    '*1\r\n$-1',
    '*1\r\n$999999999',
    'get "a',
    'x'.repeat(70_000),
    'POST / HTTP/1.1',
  ])
    assert.match(await typed(port, 'set a 1', bad, 'set b 1'), /^\+OK -ERR Protocol error[^+]*$/);
  assert.equal(await typed(port, '*2000000000'), '');
  assert.equal(await redis.exists('b'), 0);
});

doorTest(
  'a client that does not read is disconnected, and other clients are still served',
  async ({ port, redis, metrics }) => {
    const large = 'x'.repeat(MiB);
    await redis.set('a', large);
    const open = () => connect(port, HOST).on('error', () => undefined);
    const [reader, subscriber] = [open(), open()];
    reader.write('get a\r\n'.repeat(5_000));
    subscriber.write('subscribe c\r\n');
    await once(subscriber, 'readable');
    while ((await redis.publish('c', large)) > 0);
    while (!/dropped_total\S* 2\n.*held_bytes\S* 0\n/s.test(await metrics()));
    for (const socket of [reader, subscriber]) socket.destroy();
  },
  { limits: { redisBytesTotalMax: 12 * MiB } },
);

const permits = (need: Permission): boolean => 'keys' in need && toByteString(need.keys.first).startsWith('my');
const access: AccessPolicy = (_, given) =>
  given?.user === 'ada' && given.secret === 's' ? { name: 'Ada', permits } : undefined;

doorTest(
  "the node's access policy authenticates clients and rejects commands that they may not run",
  async ({ port }) => {
    assert.match(
      await typed(port, 'get my', 'hello 3', 'auth s', 'get my'),
      /^-NOAUTH .* -NOAUTH .* -WRONGPASS .* -NOAUTH/,
    );
    assert.match(await typed(port, 'hello 3 auth ada s', 'incr my', 'reset', 'get my'), /:1 \+RESET -NOAUTH/);
    assert.equal(await typed(port, 'auth ada s', 'keys my*'), '+OK *1 $2 my');
    const refused =
      'get a,mset my 1 a 1,rename my a,watch a,scan 0,flushall,eval "" 1 a,psubscribe *,publish a 1,client list';
    for (const line of refused.split(','))
      assert.match(await typed(port, 'auth ada s', 'multi', line, 'exec'), /^\+OK \+OK -NOPERM .* -EXECABORT/, line);
  },
  { environment: { access } },
);

doorTest('other clients are served while a message is matched against expensive patterns', async ({ redis, another }) => {
  const [subscriber, other, channel] = [another(), another(), 'a'.repeat(4_096)];
  await other.ping();
  await assert.rejects(other.subscribe(channel.repeat(2)), goldenReply('channel too long', 'ERR'));
  await subscriber.psubscribe('a*', ...Array.from({ length: 100 }, (_, i) => `*${'a'.repeat(240)}${i}`), '*a');
  const [first, all] = [heard(subscriber, 1), heard(subscriber, 4)];
  const published = Promise.all([redis.publish(channel, '1'), redis.publish('a', '2')]);
  await first;
  assert.equal(await Promise.race([all, other.ping()]), 'PONG');
  assert.deepEqual(
    (await all).map((message) => message.at(-1)),
    ['1', '1', '2', '2'],
  );
  assert.deepEqual(await published, [2, 2]);
});

doorTest('a pipeline that spans many turns gets all replies, in order', async ({ port }) => {
  const counts = Array.from({ length: 10_000 }, (_, i) => `:${i + 1}`);
  assert.deepEqual((await typed(port, ...counts.map(() => 'incr n\n\nx'))).match(/:\d+/g), counts);
});
