// Tests idempotent HTTP writes across shards. An Idempotency-Key names a client session (Raft thesis, §6.3) and a
// sequence number. The session stays in the shard where it was opened, but it can write to the keys of any shard.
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
  const post = async (path: string, init: RequestInit = {}) =>
    (await (await fetch(`http://${address}/v1/${path}`, { method: 'POST', ...init })).json()) as Record<
      string,
      unknown
    >;
  const { session } = await post('sessions');
  const increment = (key: string, sequence: number) =>
    post(`kv/${key}?op=increment`, { headers: { 'Idempotency-Key': `${session}-${sequence}` } });
  const first = await increment('a', 1);
  await store.cluster.split('m');
  assert.deepEqual(await increment('a', 1), first);
  for (const [sequence, key, value] of [
    [2, 'a', 2],
    [3, 'z', 1],
  ] as const) {
    const [original, duplicate] = await Promise.all([increment(key, sequence), increment(key, sequence)]);
    assert.deepEqual([original, duplicate], Array(2).fill({ ...original, value }));
    assert.equal(await store.as('utf8', 'utf8').get(key), String(value));
  }
});
