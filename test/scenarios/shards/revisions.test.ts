// Each shard has its own revision counter, but callers may pass a revision of any shard as `minRevision`.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { readFrame } from '../../support/simulated/frames.js';
import { ShardedStore } from '../../support/simulated/sharded-store.js';
import { of } from '../../support/simulated/shards.js';
import { Asker } from '../../support/simulated/simulation.js';

test('a stale read with a minRevision from a busier shard returns the latest write on every replica', async () => {
  await using store = await ShardedStore.open({ seed: 4701, nodes: 3, splits: '5' });
  const quiet = (await store.query()).shards[1]?.id ?? 0;
  let minRevision = 0;
  for (let i = 0; i < 20; i++) minRevision = (await store.wait(store.text.put('1', 'busy'))).revision;
  for (const node of store.sim.ids) {
    await store.wait(store.text.put('7', `for ${node}`));
    const answer = new Asker(store.sim).ask(node, of(quiet, readFrame(['7'], { stale: true, minRevision })));
    assert.deepEqual(answer.kind === 'values' ? answer.values : answer, [`for ${node}`]);
  }
});
