// Restores a file that a simulated cluster has made while its meta group had no quorum.
import assert from 'node:assert/strict';
import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { buffer } from 'node:stream/consumers';
import { EXIT } from '../../../ts/cli/exit.js';
import { eraft } from '../../support/cli.js';
import { ShardedHarness } from '../../support/simulated/sharded-harness.js';
import { storeTest } from '../../support/stores.js';

async function backUpWithoutMetaLeader(): Promise<Buffer> {
  await using harness = await ShardedHarness.open({ seed: 1, nodes: 3, splits: '5' });
  const { client, cluster, sim } = harness;
  await harness.runUntilDone(Promise.all([client.users.add('ada', {}), client.put('key', 'value')]));
  for (const { id } of (await harness.runUntilDone(cluster.shards())).shards)
    await harness.runUntilDone(cluster.move(id, [1], { force: true }));
  await harness.crash(2, 3);
  await harness.runFor(5_000);
  return await harness.runUntilDone(buffer(sim.kvNode(1).service.backup(() => true)));
}

storeTest('users that may be outdated are restored only with --allow-outdated-users', async (open, dir) => {
  const [input, running, restoredDir] = [await backUpWithoutMetaLeader(), await open(), join(dir, 'restored')];
  const { address } = await running.serve({ listen: '127.0.0.1:0' });
  const destinations = [
    ['--dir', restoredDir],
    ['--all', '--endpoints', address],
  ];
  const restore = async (...args: string[]) => (await eraft(['restore', '-', ...args], { input })).code;
  for (const args of destinations) assert.equal(await restore(...args), EXIT.usage);
  assert.deepEqual([existsSync(restoredDir), await running.get('key')], [false, undefined]);
  for (const args of destinations) assert.equal(await restore(...args, '--allow-outdated-users'), EXIT.ok);
  for (const { users } of [running, await open({ dir: restoredDir })])
    assert.equal((await users.list())[0]?.name, 'ada');
});
