// Each shard has its own revision counter, but callers may pass a revision of any shard as `minRevision`. A stale read
// waits until the local replica has reached `minRevision`, so a revision from a busier shard must not block it forever.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { readFrame } from '../../../support/simulated/frames.js';
import { ShardedHarness } from '../../../support/simulated/sharded-harness.js';
import { withGroup } from '../../../support/simulated/shards.js';
import { FrameClient } from '../../../support/simulated/simulation.js';

test('a stale read with a minRevision from a busier shard returns the latest write on every replica', async () => {
  await using harness = await ShardedHarness.open({ seed: 4701, nodes: 3, splits: '5' });
  const idleShard = (await harness.fetchShards()).shards[1]?.id ?? 0;
  let minRevision = 0;
  for (let i = 0; i < 20; i++) minRevision = (await harness.runUntilDone(harness.textKv.put('1', 'busy'))).revision;
  for (const node of harness.sim.ids) {
    await harness.runUntilDone(harness.textKv.put('7', `for ${node}`));
    const response = new FrameClient(harness.sim).call(
      node,
      withGroup(idleShard, readFrame(['7'], { stale: true, minRevision })),
    );
    assert.deepEqual(response.kind === 'values' ? response.values : response, [`for ${node}`]);
  }
});
