// A session stays in the shard where it was opened, but it can write to the keys of any shard.
import assert from 'node:assert/strict';
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { Store } from '../../ts/index.js';

test('a session from before the first split still deduplicates writes to any shard', async (t) => {
  const dir = await mkdtemp(join(tmpdir(), 'eraft-wide-'));
  t.after(() => rm(dir, { recursive: true }));
  await using store = await Store.open({ dir });
  const { address } = await store.serve({ listen: '127.0.0.1:0' });
  const post = async (path: string, more: RequestInit = {}) =>
    (await (await fetch(`http://${address}/v1/${path}`, { method: 'POST', ...more })).json()) as Record<
      string,
      unknown
    >;
  const { session } = await post('sessions');
  const count = (key: string, number: number) =>
    post(`kv/${key}?op=increment`, { headers: { 'Idempotency-Key': `${session}-${number}` } });
  const first = await count('a', 1);
  await store.cluster.split('m');
  assert.deepEqual(await count('a', 1), first);
  for (const [number, key, value] of [
    [2, 'a', 2],
    [3, 'z', 1],
  ] as const) {
    const [one, copy] = await Promise.all([count(key, number), count(key, number)]);
    assert.deepEqual([one, copy], Array(2).fill({ ...one, value }));
    assert.equal(await store.as('utf8', 'utf8').get(key), String(value));
  }
});
