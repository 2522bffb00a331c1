// The permissions and the cost limit of range conditions, on a real node.
import assert from 'node:assert/strict';
import { LIMITS } from '../../../ts/base/limits.js';
import { authNodeTest, createUserWithToken } from '../../support/access-control.js';

authNodeTest('a range condition needs read access to its whole range, and no write access', async (node) => {
  for (const key of ['a/1', 'a/9', 'b']) await node.store.put(key, key);
  const kv = await node.client(await createUserWithToken(node.store, 'reader', { read: ['a/'] }));
  const when = [{ prefix: 'a/', count: 2 }];
  assert.ok((await kv.transact([], { when })).ok);
  await node.store.cluster.split('a/5');
  assert.ok((await kv.transact([], { when })).ok);
  for (const range of [{ gte: 'a/' }, { lt: 'a/5' }, { gte: 'a/', lte: 'b' }])
    await assert.rejects(kv.transact([], { when: [{ ...range, count: 3 }] }), { code: 'ERAFT_FORBIDDEN' });
});

authNodeTest(
  'a range beyond the cost limit is refused, unless its first keys already disprove the count',
  async ({ store }) => {
    await store.cluster.split('m');
    const keyAt = (i: number): string => `a${i}`.padEnd(LIMITS.keyBytesMax, '-');
    // Together, the keys are as large as the cost budget of a command, 64 MiB.
    const count = 2 ** 26 / LIMITS.keyBytesMax;
    await store.putAll(Array.from({ length: count }, (_, i) => ({ key: keyAt(i), value: '' })));
    // The first range lies in one shard, and the second spans two.
    for (const lt of ['b', 'z']) {
      assert.equal((await store.transact([], { when: [{ lt, count: 1 }] })).ok, false);
      await assert.rejects(store.transact([{ delete: keyAt(0) }], { when: [{ lt, count }] }), {
        message: /^a range condition/,
        code: 'ERAFT_OUT_OF_RANGE',
      });
    }
    assert.ok(await store.has(keyAt(0)));
  },
);
