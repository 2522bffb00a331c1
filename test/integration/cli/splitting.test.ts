// Tests automatic splitting in a cluster of real processes, and how the CLI reports the cause of a split.
import assert from 'node:assert/strict';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { Client } from '../../../ts/client.js';
import { eraft } from '../../support/cli.js';
import { eventually } from '../../support/eventually.js';
import { goldenFile } from '../../support/golden.js';
import { assertMentions, cellsOf, maskNumbers } from '../../support/messages.js';
import { Supervisor } from './supervisor.js';

const assertGolden = goldenFile(import.meta.url);

test('a shard that exceeds the size limit splits without failing concurrent writes', {
  timeout: 120_000,
}, async (t) => {
  const dir = mkdtempSync(join(tmpdir(), 'eraft-splitting-'));
  // Runs `eraft cluster`, which starts three local nodes, and collects their log output.
  const supervisor = new Supervisor(dir);
  t.after(async () => {
    await supervisor.end('SIGTERM');
    rmSync(dir, { recursive: true, force: true });
  });
  await supervisor.ready();
  const endpoints = supervisor.endpoints.split(',');
  const runCli = (...args: string[]) => eraft(args, { env: { ERAFT_ENDPOINTS: supervisor.endpoints } });
  const postSplitLimits = (query: string) =>
    fetch(`http://${endpoints[0]}/v1/cluster/shards?op=limits&${query}`, { method: 'POST' });
  await using client = await Client.connect(endpoints, { timeoutMs: 60_000 });

  assert.equal(
    (await runCli('cluster', 'set', 'split-size', '8')).code,
    2,
    'a size that lacks its unit must be rejected',
  );
  assert.equal((await postSplitLimits('size=8')).status, 400);
  await assert.rejects(client.cluster.setSplitLimits({ size: 8 }), RangeError);
  assert.equal((await runCli('cluster', 'set', 'cost-budget', '5GiB')).code, 2);
  await runCli('cluster', 'set', 'restricted-cost-budget', '128MiB');
  assert.deepEqual(await client.cluster.setCostBudgets({}), { unrestricted: 2 ** 30, restricted: 2 ** 27 });
  // Turns off splitting by request rate. The size limit still has its default of 8 GiB.
  assert.deepEqual(await (await postSplitLimits('load=off')).json(), { size: 8 * 2 ** 30, load: null });
  const limits = (await runCli('cluster', 'set', 'split-size', '1MiB')).stdout;
  assertMentions(limits, '1.0 MiB');
  assertGolden('limits', limits);

  // Every node holds both halves, so the shard splits only at eight times the limit.
  const keys = ['apples', 'pears'].flatMap((prefix) => Array.from({ length: 80 }, (_, i) => `${prefix}/${i}`));
  await Promise.all(
    keys.map((key) =>
      client.put(
        key,
        new Uint8Array(65_536).map(() => Math.random() * 256),
      ),
    ),
  );
  // Keep writing until the log reports that shard 2, which has the keys, was split because of its size.
  for (let count = 1; !/ from=2 +by=size/.test(supervisor.output); count++)
    assert.equal((await client.increment('writes')).value, count);
  for (const value of await Promise.all(keys.map((key) => client.get(key)))) assert.equal(value?.length, 65_536);

  await client.cluster.split('zürich');
  await supervisor.waitForOutput(/shards\.split.*zürich/);
  await supervisor.waitForOutput(/shards\.limits.*1048576/);
  // A node that responds late adds a note to each row, and a follower may not know the new shard yet.
  const stdout = await eventually(async () => {
    const status = await runCli('status');
    assert.doesNotMatch(status.stdout, /UNREACHABLE/);
    assert.match(status.stdout, /zürich/);
    return status.stdout;
  });
  // A shard's row starts with its id and first key, and ends with the cause of the split that created it. The automatic
  // split key is 'p', between the apples and the pears.
  assertGolden('split by size', cellsOf(stdout, /^\d+ +p +1, 2, 3 /).at(-1) ?? '');
  assertGolden('manual split', maskNumbers(cellsOf(stdout, /^\d+ +zürich /).at(-1) ?? ''));
});
