// The binary formats that must equal those of Redis, because imported data contains them.
//
// Needs: eraft-redis72
import assert from 'node:assert/strict';
import type { Redis } from 'ioredis';
import { Prng } from '../../../../ts/simulation/prng.js';
import { SEED } from '../../../support/seeds.js';
import { comparisonTest } from './servers.js';

comparisonTest('each server continues a HyperLogLog of the other, sparse or dense', async ({ redis }, { client }) => {
  for (const length of [0, 1, 100, 1_000, 3_000, 20_000]) {
    const elements = Array.from({ length }, (_, i) => `${length}${'x'.repeat(i % 20)}${i}`);
    assert.equal(await redis.pfadd('h', ...elements), await client.pfadd('h', ...elements));
    const count = await client.pfcount('h');
    const [ours, theirs] = [await redis.getBuffer('h'), await client.getBuffer('h')];
    assert.deepEqual(ours?.subarray(16), theirs?.subarray(16));
    await Promise.all([redis.set('h', theirs ?? ''), client.set('h', ours ?? '')]);
    assert.deepEqual([await redis.pfcount('h'), await client.pfcount('h')], [count, count]);
  }
  for (const body of ['', '\x7f', '\x7f\xff\x80']) {
    await redis.set('h', Buffer.from(`HYLL\x01${'\0'.repeat(11)}${body}`, 'latin1'));
    await assert.rejects(redis.pfcount('h'), { message: /^INVALIDOBJ/ });
  }
});

const STRUCT_OPTIONS = '< > ! !2 !3 x b B h H l L T i I i3 I5 i8 f d c c3 c0 Bc0 s ?'.split(' ');
const STRUCT_VALUES = ['0', '1', '3', '-1', '200', '-70000', '2^40', '1.5', '1/3', '"12"', '"text"'];

comparisonTest('struct packs, unpacks and measures random formats as in Redis', async ({ redis }, { client }) => {
  const prng = new Prng(SEED, 'struct');
  const scripts = Array.from({ length: 300 }, () => {
    const format = Array.from({ length: 1 + prng.below(5) }, () => prng.pick(STRUCT_OPTIONS)).join('');
    const packed = `struct.pack('${format}', ${Array.from({ length: 6 }, () => prng.pick(STRUCT_VALUES))})`;
    const unpacked = [`${packed}`, `'12345678' .. ${packed}, 9`].map((input) => `struct.unpack('${format}', ${input})`);
    return [packed, ...unpacked, `struct.size('${format}')`].map((call) => `return table.concat({${call}}, ' ')`);
  });
  const run = (server: Redis, script: string) => server.callBuffer('eval', script, 0).catch(() => 'error');
  const compare = async (script: string) =>
    assert.deepEqual(await run(redis, script), await run(client, script), script);
  await Promise.all(scripts.flat().map(compare));
});
