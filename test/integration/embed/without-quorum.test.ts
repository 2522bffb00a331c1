// What an embedded store can do when it starts without its peers, and whether it may stop.
import assert from 'node:assert/strict';
import { join } from 'node:path';
import { test } from 'node:test';
import { Store } from '../../../ts/index.js';
import { withTempDir } from '../../support/directories.js';
import { eventually } from '../../support/eventually.js';
import { FAST_OPTIONS, freeAddress, threePeers } from '../../support/state-machine/fixture.js';

const STALE = { consistency: 'stale' } as const;

test('without a quorum, a store serves stale reads only if it has caught up before, and is not safe to stop', () =>
  withTempDir(async (dir) => {
    const peers = await threePeers();
    const open = (id: number) => Store.open({ ...FAST_OPTIONS, id, peers, dir: join(dir, `${id}`), shared: true });
    await using first = await open(1);
    await assert.rejects(first.mirror({ ...STALE, timeoutMs: 300 }), { code: 'ERAFT_UNAVAILABLE' });
    await using second = await open(2);
    await using third = await open(3);
    // A watch from this cursor must later find the write in the local change log.
    let cursor = '';
    for await ({ cursor } of first.watch().batches()) break;
    const { revision } = await first.put('flag', 'on');
    await first.get('flag', { ...STALE, minRevision: revision });
    await eventually(async () => assert.ok((await first.safeToStop()).safe));
    for (const store of [first, second, third]) await store.close();

    await using owner = await open(1);
    await using ipcClient = await open(1);
    await owner.serve({ listen: await freeAddress() });
    for (const store of [owner, ipcClient]) {
      const kv = store.as('utf8', 'utf8');
      await using mirror = await kv.mirror(STALE);
      assert.deepEqual([mirror.get('flag'), mirror.isStale, await kv.count(STALE)], ['on', true, 1]);
      for await (const change of kv.watch({ cursor })) if (change.type === 'put') break;
      const [{ leader }, { safe }] = await Promise.all([store.status(), store.safeToStop(), store.metrics()]);
      assert.deepEqual([leader, safe], [null, false]);
    }
  }));
