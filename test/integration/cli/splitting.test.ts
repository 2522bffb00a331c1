// Tests automatic splitting in a cluster of three real processes, how the CLI reports the cause of a split, and the
// commands that set the split size and the cost budgets.
import assert from 'node:assert/strict';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, before, test } from 'node:test';
import { EXIT } from '../../../ts/cli/exit.js';
import { Client } from '../../../ts/client.js';
import { eraft } from '../../support/cli.js';
import { eventually } from '../../support/eventually.js';
import { goldenFile } from '../../support/golden.js';
import { assertMentions, cellsOf, maskNumbers } from '../../support/messages.js';
import { Supervisor } from './supervisor.js';

const assertGolden = goldenFile(import.meta.url);
const TIMEOUT = { timeout: 120_000 };
const dir = mkdtempSync(join(tmpdir(), 'eraft-splitting-'));
let supervisor: Supervisor;
let client: Client;

const runCli = (...args: string[]) => eraft(args, { env: { ERAFT_ENDPOINTS: supervisor.endpoints } });
const postSplitLimits = (query: string) =>
  fetch(`http://${supervisor.endpoints.split(',')[0]}/v1/cluster/shards?op=limits&${query}`, { method: 'POST' });

before(async () => {
  supervisor = new Supervisor(dir);
  await supervisor.ready();
  client = await Client.connect(supervisor.endpoints.split(','), { timeoutMs: 60_000 });
}, TIMEOUT);

after(async () => {
  try {
    await client.close();
  } finally {
    await supervisor.end('SIGTERM');
    rmSync(dir, { recursive: true, force: true });
  }
});

test('every interface rejects a split size of 8, which lacks its unit', TIMEOUT, async () => {
  assert.equal((await runCli('cluster', 'set', 'split-size', '8')).code, EXIT.usage);
  assert.equal((await postSplitLimits('size=8')).status, 400);
  await assert.rejects(client.cluster.setSplitLimits({ size: 8 }), RangeError);
});

test('the CLI sets a cost budget, and rejects one that is too large', TIMEOUT, async () => {
  assert.equal((await runCli('cluster', 'set', 'cost-budget', '5GiB')).code, EXIT.usage);
  await runCli('cluster', 'set', 'restricted-cost-budget', '128MiB');
  assert.deepEqual(await client.cluster.setCostBudgets({}), { unrestricted: 2 ** 30, restricted: 2 ** 27 });
});

test('a shard that exceeds the size limit splits without failing concurrent writes', TIMEOUT, async () => {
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
