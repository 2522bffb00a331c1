// Tests the reads that the Redis listener serves without the interpreter, on keys that hold collections.
import assert from 'node:assert/strict';
import { redisTest } from '../../support/redis.js';

redisTest('direct reads distinguish collections from strings', async ({ redis }) => {
  await redis.set('s', 'v');
  await redis.hset('h', 'f', 'v');
  await assert.rejects(redis.get('h'), /WRONGTYPE/);
  await assert.rejects(redis.strlen('h'), /WRONGTYPE/);
  const replies = await Promise.all([redis.mget('h', 's'), redis.exists('h', 's'), redis.type('h')]);
  assert.deepEqual(replies, [[null, 'v'], 2, 'hash']);
  assert.deepEqual(await redis.scan(0), ['0', ['h', 's']]);
  assert.deepEqual(await redis.scan(0, 'TYPE', 'hash'), ['0', ['h']]);
  assert.deepEqual(await redis.scan(0, 'TYPE', 'string'), ['0', ['s']]);
});
