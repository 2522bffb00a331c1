// Membership changes under load, with real processes. No write may be lost or applied twice, and no client may see an
// error. `withClusterUnderLoad` starts node 1 (`firstServer`) and a write workload (`load`). Its callback returns the
// id of a running node, through which the writes are then verified. A node that starts for the first time joins the
// cluster, and becomes a voter if there are fewer than the target that `setVoters` sets.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { withClusterUnderLoad } from './elastic-cluster.js';

/** The size of the cluster in which every node is replaced. It is larger in the long-running soak tests. */
const NODE_COUNT = process.env.ERAFT_SOAK === '1' ? 5 : 3;

test('when a single node grows to three and five nodes and shrinks to three while processes are killed, no write fails', () =>
  withClusterUnderLoad(async (cluster, client, load, firstServer) => {
    await cluster.start(2);
    await cluster.start(3);
    await firstServer.waitForLog(/"voters":\[1,2,3\]/);
    await cluster.stop(2, 'SIGKILL');
    await load.waitForWrites(100);
    await cluster.start(2);

    await client.cluster.setVoters(5);
    await cluster.start(4);
    await cluster.start(5);
    await firstServer.waitForLog(/"voters":\[1,2,3,4,5\]/);
    const leader = (await client.cluster.nodes()).find((node) => node.leader)?.id ?? 0;
    await cluster.stop(leader, 'SIGKILL');
    await load.waitForWrites(100);
    await cluster.start(leader);

    await client.cluster.setVoters(3);
    for (const id of [1, 2]) {
      await client.cluster.remove(id, { force: true });
      await cluster.stop(id);
      await load.waitForWrites(100);
    }
    assert.deepEqual(
      (await client.cluster.nodes()).map(({ id, role }) => [id, role]),
      [3, 4, 5].map((id) => [id, 'voter']),
    );
    // Verify the writes through node 5.
    return 5;
  }));

test(`when each of ${NODE_COUNT} nodes is destroyed and replaced, one at a time, no write fails`, () =>
  withClusterUnderLoad(async (cluster, client, load, firstServer) => {
    await client.cluster.setVoters(NODE_COUNT);
    for (let nodeId = 2; nodeId <= NODE_COUNT; nodeId++) await cluster.start(nodeId);
    const originalIds = Array.from({ length: NODE_COUNT }, (_, i) => i + 1);
    await firstServer.waitForLog(new RegExp(`"voters":\\[${originalIds.join()}\\]`));
    for (const lost of originalIds) {
      await cluster.destroy(lost);
      const replacement = NODE_COUNT + lost;
      await cluster.start(replacement);
      const nodes = await client.cluster.replace(lost, replacement, { timeoutMs: 60_000 });
      assert.equal(nodes.filter(({ role }) => role === 'voter').length, NODE_COUNT);
      await load.waitForWrites(100);
    }
    // Verify the writes through the first replacement.
    return NODE_COUNT + 1;
  }));
