// Kills, pauses and partitions the nodes of a real three-process cluster, and makes their disks fail, while clients
// write.
//
// Needs: Linux, gcc
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { eraft } from '../../support/cli.js';
import { eventually } from '../../support/eventually.js';
import { goldenFile } from '../../support/golden.js';
import { ProcessCluster } from '../../support/process-cluster.js';
import { AppendWorkload } from './append-workload.js';

const assertGolden = goldenFile(import.meta.url);
/** A soak run is a long version of the test suite. */
const KILLS = process.env.ERAFT_SOAK === '1' ? 100 : 10;

/** Runs `body` while two clients write to a new cluster, then verifies the writes. Always stops the cluster. */
async function withClusterUnderLoad(
  options: Parameters<typeof ProcessCluster.start>[0],
  body: (cluster: ProcessCluster, load: AppendWorkload) => Promise<void>,
): Promise<void> {
  const cluster = await ProcessCluster.start(options);
  try {
    await cluster.leader();
    // A node with a new data directory votes only after it has contacted both peers. A fault before that could block
    // elections, so wait until every node serves a read. The key does not exist, so success is 404.
    for (const endpoint of cluster.endpoints) {
      const response = await fetch(`http://${endpoint}/v1/kv/absent?timeout=30000`);
      assert.equal(response.status, 404, await response.text());
    }
    const load = new AppendWorkload([await cluster.client(), await cluster.client()]);
    load.start(/* writerCount */ 16);
    await load.waitForWrites(100);
    await body(cluster, load);
    await load.stop();
    await load.verify(await cluster.client());
  } catch (error) {
    for (const id of cluster.ids) process.stderr.write(`--- node ${id}\n${cluster.log(id).slice(-4_000)}\n`);
    throw error;
  } finally {
    await cluster.stop();
  }
}

test(`when nodes are killed one at a time under load, ${KILLS} times, no write is lost or applied twice`, async () => {
  await withClusterUnderLoad({ flags: ['--tuning', 'segmentBytes=21MiB'] }, async (cluster, load) => {
    for (let i = 0; i < KILLS; i++) {
      const id = cluster.ids[i % cluster.ids.length] ?? 1;
      await cluster.kill(id);
      await load.waitForWrites(50);
      await cluster.start(id);
      await load.waitForWrites(50);
    }
  });
});

test('when the leader is killed, another node is elected and writes continue', async () => {
  await withClusterUnderLoad({}, async (cluster, load) => {
    const leader = await cluster.leader();
    await cluster.kill(leader);
    await load.waitForWrites(100);
    assert.notEqual(await cluster.leader(/* excludedId */ leader), leader);
    await cluster.start(leader);
    await load.waitForWrites(100);
  });
});

test('a call with the default options survives a frozen leader', async () => {
  await withClusterUnderLoad({}, async (cluster) => {
    const leader = await cluster.leader();
    const client = await cluster.client(cluster.endpoints.slice(leader - 1, leader));
    await client.increment('count');
    cluster.signal(leader, 'SIGSTOP');
    const [{ value }] = await Promise.all([client.increment('count'), client.get('count')]);
    cluster.signal(leader, 'SIGCONT');
    assert.equal(value, 2);
  });
});

test('when all nodes are killed at once, every acknowledged write survives the restart', async () => {
  await withClusterUnderLoad({}, async (cluster, load) => {
    await Promise.all(cluster.ids.map((id) => cluster.kill(id)));
    await Promise.all(cluster.ids.map((id) => cluster.start(id)));
    await load.waitForWrites(100);
  });
});

test('a leader that is paused past an election and resumes while partitioned serves no stale read', async () => {
  await withClusterUnderLoad({ partitionable: true }, async (cluster, load) => {
    const leader = await cluster.leader();
    const client = await cluster.client(cluster.endpoints.filter((_, i) => cluster.ids[i] !== leader));
    cluster.signal(leader, 'SIGSTOP');
    cluster.isolate(leader);
    assert.notEqual(await cluster.leader(/* excludedId */ leader), leader);
    await load.waitForWrites(100);
    await client.put('after-the-pause', 'new');
    // These reads are queued at the old leader when it resumes. It is partitioned, so it still considers itself the
    // leader, but it must respond with 503 (unavailable) or 504 (timeout).
    const url = `http://${cluster.endpoints[leader - 1]}/v1/kv/after-the-pause`;
    const reads = Array.from({ length: 8 }, () => fetch(url));
    cluster.signal(leader, 'SIGCONT');
    for (const response of await Promise.all(reads)) {
      assert.ok(response.status === 503 || response.status === 504, `${response.status} ${await response.text()}`);
    }
    cluster.heal();
    await load.waitForWrites(100);
  });
});

test('a partitioned leader rejects writes while the majority keeps serving, and accepts writes again after the partition heals', async () => {
  await withClusterUnderLoad({ partitionable: true }, async (cluster, load) => {
    const leader = await cluster.leader();
    cluster.isolate(leader);
    assert.notEqual(await cluster.leader(/* excludedId */ leader), leader);
    await load.waitForWrites(100);
    // Use HTTP, because a `Client` would fail over to the other nodes.
    const put = (timeout: number): Promise<Response> => {
      const url = `http://${cluster.endpoints[leader - 1]}/v1/kv/from-the-minority?timeout=${timeout}`;
      return fetch(url, { method: 'PUT', body: 'x' });
    };
    const rejected = await put(2_000);
    assert.ok(rejected.status === 503 || rejected.status === 504, `${rejected.status} ${await rejected.text()}`);
    cluster.heal();
    const accepted = await put(30_000);
    assert.equal(accepted.status, 200, await accepted.text());
    await load.waitForWrites(100);
  });
});

test('when a firewall blocks one direction between the leader and a follower, leadership moves to the third node', async () => {
  await withClusterUnderLoad({ partitionable: true }, async (cluster, load) => {
    const leader = await cluster.leader();
    const [follower = 0, third = 0] = cluster.ids.filter((id) => id !== leader);
    cluster.blockOneWay(follower, leader);
    await cluster.waitForLog(leader, '"event":"yielding-leadership"');
    assert.equal(await cluster.leader(/* excludedId */ leader), third);
    await load.waitForWrites(100);
    // The status output warns of the blocked link, in the line that recommends `eraft doctor`.
    const warning = await eventually(async () => {
      const { stdout } = await eraft(['status', '--endpoints', cluster.endpoints[leader - 1] ?? '']);
      return /^.*eraft doctor.*$/m.exec(stdout)?.[0] ?? assert.fail(stdout);
    });
    assertGolden('one-way link', warning.replaceAll(`${follower}`, '<follower>').replaceAll(`${leader}`, '<leader>'));
  });
});

test('when the disk of the leader stalls, it steps down and writes continue', async () => {
  await withClusterUnderLoad({ faultyDisks: true }, async (cluster, load) => {
    const leader = await cluster.leader();
    cluster.setDiskFault(leader, 'stall', true);
    assert.notEqual(await cluster.leader(/* excludedId */ leader), leader);
    await load.waitForWrites(100);
    cluster.setDiskFault(leader, 'stall', false);
    await load.waitForWrites(100);
  });
});

test('when an fsync fails on the leader, its process logs the error and exits, and no acknowledged write is lost', async () => {
  await withClusterUnderLoad({ faultyDisks: true }, async (cluster, load) => {
    const leader = await cluster.leader();
    cluster.setDiskFault(leader, 'fail', true);
    assert.equal(await cluster.waitForExit(leader), 1);
    assert.match(cluster.log(leader), /ERAFT_FAILED/);
    await load.waitForWrites(100);
    cluster.setDiskFault(leader, 'fail', false);
    await cluster.start(leader);
    await load.waitForWrites(100);
  });
});
