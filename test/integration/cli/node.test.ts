// Tests membership changes as an operator performs them: growing a cluster, replacing a lost node and removing a node.
import assert from 'node:assert/strict';
import { rmSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { Client, type NodeInfo } from '../../../ts/client.js';
import { eraft } from '../../support/cli.js';
import { withTempDir } from '../../support/directories.js';
import { eventually } from '../../support/eventually.js';
import { freePort } from '../../support/ports.js';
import { ServerProcess } from '../../support/server-process.js';

const votersOf = (nodes: readonly NodeInfo[]): number[] =>
  nodes.filter((node) => node.role === 'voter').map((node) => node.id);

test('a single node grows to three and a lost node is replaced, without losing a write', { timeout: 180_000 }, () =>
  withTempDir(async (dir) => {
    const ports = await Promise.all(Array.from({ length: 8 }, () => freePort()));
    const port = (i: number): number => ports[i] ?? 0;
    const endpoints = [0, 1, 2, 3].map((i) => `127.0.0.1:${port(i)}`);
    const [firstEndpoint = ''] = endpoints;
    // Starts node `i + 1` in the directory `i`, with `port(i)` for clients and `port(4 + i)` for peers. All but the
    // first node join the first.
    const start = (i: number): Promise<ServerProcess> =>
      ServerProcess.start(join(dir, `${i}`), port(i), port(4 + i), ...(i === 0 ? [] : ['--join', firstEndpoint]));
    const node1 = await start(0);
    // The client discovers the other nodes later.
    const client = await Client.connect(firstEndpoint, { timeoutMs: 30_000 });
    let written = 0;
    let isWriting = true;
    const writer = (async () => {
      while (isWriting) {
        await client.increment('written');
        written += 1;
      }
    })();

    const node2 = await start(1);
    const node3 = await start(2);
    await node1.waitForLog(/"voters":\[1,2,3\]/);

    await node3.stop('SIGKILL');
    rmSync(join(dir, '2'), { recursive: true });
    const node4 = await start(3);
    const replaced = await eraft(['node', 'replace', '3', '4', '--endpoints', firstEndpoint, '--json']);
    assert.equal(replaced.code, 0, replaced.stderr);
    assert.deepEqual(votersOf(JSON.parse(replaced.stdout) as NodeInfo[]), [1, 2, 4]);

    // A node that has joined can restart without --join (node 2), and also with --id and --peers instead (node 4).
    await node2.stop();
    const restarted2 = await ServerProcess.start(join(dir, '1'), port(1), port(5));
    await node4.stop();
    const peers = [0, 1, 3].map((i) => `${i + 1}=127.0.0.1:${port(4 + i)}`).join(',');
    const restarted4 = await ServerProcess.start(join(dir, '3'), port(3), port(7), '--id', '4', '--peers', peers);
    // The leader, which may be any node, refuses a removal until it is connected to the remaining voters.
    await eventually(async () => {
      const { nodes } = await client.status();
      const connectedCounts = nodes.map((node) => node.peers?.filter(({ connected }) => connected).length);
      assert.deepEqual(connectedCounts, [2, 2, 2]);
    });

    // The node that bootstrapped the cluster can be removed too.
    const response = await fetch(`http://${endpoints[1]}/v1/cluster/nodes?op=remove&id=1&force=true&timeout=60000`, {
      method: 'POST',
    });
    assert.equal(response.status, 200);
    assert.deepEqual(votersOf((await response.json()) as NodeInfo[]), [2, 4]);
    await node1.stop();

    isWriting = false;
    await writer;
    assert.equal(await client.as('utf8', 'utf8').get('written'), `${written}`);
    await client.close();
    await Promise.all([restarted2.stop('SIGKILL'), restarted4.stop('SIGKILL')]);
  }),
);
