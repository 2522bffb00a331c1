// Tests `eraft recover` with the directories of several real nodes.
import assert from 'node:assert/strict';
import { rmSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { EXIT } from '../../../ts/cli/exit.js';
import { Client } from '../../../ts/client.js';
import type { RecoveryPlan } from '../../../ts/index.js';
import { eraft } from '../../support/cli.js';
import { withTempDir } from '../../support/directories.js';
import { eventually } from '../../support/eventually.js';
import { freePort } from '../../support/ports.js';
import { ServerProcess } from '../../support/server-process.js';

const IDS = [1, 2, 3, 4, 5];
/** The nodes of each shard, by its first key. Without nodes 4 and 5, three shards lack a quorum, and no node has all. */
const PLACEMENT = { '': [1, 4, 5], h: [2, 4, 5], p: [3, 4, 5], u: [1, 2, 4] };
const KEYS = [...'abhipquv'].flatMap((letter) => Array.from({ length: 25 }, (_, i) => `${letter}${i}`));

async function placeShards({ cluster }: Client): Promise<void> {
  for (const start of Object.keys(PLACEMENT).slice(1)) await cluster.split(start, { force: true });
  const { shards } = await cluster.setReplicas(3, { force: true });
  const placements = Object.values(PLACEMENT);
  await Promise.all(shards.map(({ id }, i) => cluster.move(id, placements[i] ?? [])));
}

test('after two of five nodes are lost, the three survivors together have every key', { timeout: 300_000 }, (t) =>
  withTempDir(async (root) => {
    const ports = await Promise.all(IDS.map(async () => [await freePort(), await freePort()] as const));
    const portsOf = (id: number) => ports[id - 1] ?? assert.fail();
    const peers = IDS.map((id) => `${id}=127.0.0.1:${portsOf(id)[1]}`).join(',');
    const dir = (id: number) => join(root, `${id}`);
    const start = async (id: number, ...flags: string[]) => {
      const node = await ServerProcess.start(dir(id), ...portsOf(id), ...flags);
      t.after(() => node.stop('SIGKILL'));
      return node;
    };
    const startMember = (id: number) => start(id, '--id', `${id}`, '--peers', peers);
    const endpoint = `127.0.0.1:${portsOf(1)[0]}`;

    const nodes = await Promise.all(IDS.map(startMember));
    const client = await Client.connect(endpoint, { timeoutMs: 120_000 });
    t.after(() => client.close());
    await placeShards(client);
    await Promise.all(KEYS.map((key) => client.put(key, 'first')));
    await Promise.all(KEYS.slice(1).map((key) => client.put(key, `of ${key}`)));
    const { revision } = await client.put('p0', 'of p0');
    await client.delete('a0');
    await client.transact([
      { put: 'a-txn', value: 'both' },
      { put: 'p-txn', value: 'both' },
    ]);
    // A write that only the two lost nodes have cannot be recovered. The check waits until all replicas have each one.
    await eventually(async () =>
      assert.ok((await client.cluster.check()).every(({ outcome }) => outcome === 'consistent')),
    );
    await Promise.all(nodes.map((node) => node.stop('SIGKILL')));
    for (const id of [4, 5]) rmSync(dir(id), { recursive: true });

    const recover = (...flags: string[]) => eraft(['recover', '--dir', dir(1), ...flags]);
    assert.equal((await recover('--yes')).code, EXIT.usage, 'node 1 alone lacks shards');
    const dryRun = await recover('--from', dir(2), dir(3), '--dry-run', '--json');
    const { ranges, missing, problems } = JSON.parse(dryRun.stdout) as RecoveryPlan;
    assert.deepEqual([ranges.map(({ start }) => start), missing, problems], [Object.keys(PLACEMENT), [], []]);
    assert.deepEqual(
      ranges.slice(0, 3).map((range) => range.dir),
      [1, 2, 3].map(dir),
    );
    const recovered = await recover('--from', dir(2), '--from', dir(3), '--yes');
    assert.equal(recovered.code, EXIT.ok, recovered.stderr);

    for (const id of [2, 3]) rmSync(dir(id), { recursive: true });
    const recoveredNode = await startMember(1);
    const newClient = await Client.connect(endpoint, { timeoutMs: 120_000 });
    t.after(() => newClient.close());
    const found: Record<string, string> = {};
    for await (const { key, value } of newClient.as('utf8', 'utf8').scan()) found[key] = value;
    const expected = Object.fromEntries(KEYS.slice(1).map((key) => [key, `of ${key}`]));
    assert.deepEqual(found, { ...expected, 'a-txn': 'both', 'p-txn': 'both' });
    assert.ok((await newClient.put('new', 'x')).revision > revision);
    const joiner = await start(2, '--join', endpoint);
    assert.deepEqual(
      (await newClient.cluster.nodes()).map(({ id }) => id),
      [1, 6],
    );
    await Promise.all([joiner.stop(), recoveredNode.stop()]);
  }),
);
