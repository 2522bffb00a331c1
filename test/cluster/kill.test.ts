import assert from 'node:assert/strict';
import { test } from 'node:test';
import { eraft } from '../support/cli.js';
import { goldenFile } from '../support/golden.js';
import { ProcessCluster } from '../support/process-cluster.js';
import { Workload } from './workload.js';

const assertGolden = goldenFile(import.meta.url);
const KILLS = process.env.ERAFT_SOAK === '1' ? 100 : 10;

/** Runs `body` while two clients write to a new cluster, then verifies the writes. Always stops the cluster. */
async function underLoad(
  options: Parameters<typeof ProcessCluster.start>[0],
  body: (cluster: ProcessCluster, load: Workload) => Promise<void>,
): Promise<void> {
  const cluster = await ProcessCluster.start(options);
  try {
    await cluster.leader();
    // An uninitialized node votes only after it has contacted both peers, so inject no fault until every node serves.
    for (const endpoint of cluster.endpoints) {
      const answer = await fetch(`http://${endpoint}/v1/kv/absent?timeout=30000`);
      assert.equal(answer.status, 404, await answer.text());
    }
    const load = new Workload([await cluster.client(), await cluster.client()]);
    load.start(16);
    await load.progress(100);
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
  await underLoad({ flags: ['--segment-bytes', '9MiB'] }, async (cluster, load) => {
    for (let i = 0; i < KILLS; i++) {
      const id = cluster.ids[i % cluster.ids.length] ?? 1;
      await cluster.kill(id);
      await load.progress(50);
      await cluster.start(id);
      await load.progress(50);
    }
  });
});

test('when the leader is killed, another node is elected and writes continue', async () => {
  await underLoad({}, async (cluster, load) => {
    const leader = await cluster.leader();
    await cluster.kill(leader);
    await load.progress(100);
    assert.notEqual(await cluster.leader(leader), leader);
    await cluster.start(leader);
    await load.progress(100);
  });
});

test('when all nodes are killed at once, every acknowledged write survives the restart', async () => {
  await underLoad({}, async (cluster, load) => {
    await Promise.all(cluster.ids.map((id) => cluster.kill(id)));
    await Promise.all(cluster.ids.map((id) => cluster.start(id)));
    await load.progress(100);
  });
});

test('a leader that is paused past an election and resumes while partitioned serves no stale read', async () => {
  await underLoad({ cuttable: true }, async (cluster, load) => {
    const leader = await cluster.leader();
    const client = await cluster.client(cluster.endpoints.filter((_, i) => cluster.ids[i] !== leader));
    cluster.signal(leader, 'SIGSTOP');
    cluster.isolate(leader);
    assert.notEqual(await cluster.leader(leader), leader);
    await load.progress(100);
    await client.put('after-the-pause', 'new');
    // These reads are waiting when the old leader resumes. It is partitioned, so it still considers itself the leader.
    const url = `http://${cluster.endpoints[leader - 1]}/v1/kv/after-the-pause`;
    const reads = Array.from({ length: 8 }, () => fetch(url));
    cluster.signal(leader, 'SIGCONT');
    for (const answer of await Promise.all(reads)) {
      assert.ok(answer.status === 503 || answer.status === 504, `${answer.status} ${await answer.text()}`);
    }
    cluster.heal();
    await load.progress(100);
  });
});

test('a partitioned leader rejects writes while the majority keeps serving, and accepts writes again after the partition heals', async () => {
  await underLoad({ cuttable: true }, async (cluster, load) => {
    const leader = await cluster.leader();
    cluster.isolate(leader);
    assert.notEqual(await cluster.leader(leader), leader);
    await load.progress(100);
    // Use HTTP, because a `Client` would fail over to the other nodes.
    const put = (timeout: number): Promise<Response> => {
      const url = `http://${cluster.endpoints[leader - 1]}/v1/kv/from-the-minority?timeout=${timeout}`;
      return fetch(url, { method: 'PUT', body: 'x' });
    };
    const refused = await put(2_000);
    assert.ok(refused.status === 503 || refused.status === 504, `${refused.status} ${await refused.text()}`);
    cluster.heal();
    const taken = await put(30_000);
    assert.equal(taken.status, 200, await taken.text());
    await load.progress(100);
  });
});

test('when a firewall blocks one direction between the leader and a follower, leadership moves to the third node', async () => {
  await underLoad({ cuttable: true }, async (cluster, load) => {
    const leader = await cluster.leader();
    const [follower = 0, third = 0] = cluster.ids.filter((id) => id !== leader);
    cluster.block(follower, leader);
    await cluster.logged(leader, '"event":"yielding-leadership"');
    assert.equal(await cluster.leader(leader), third);
    await load.progress(100);
    const { stdout } = await eraft(['status', '--endpoints', cluster.endpoints[leader - 1] ?? '']);
    const remark = /^.*eraft doctor.*$/m.exec(stdout)?.[0] ?? stdout;
    assertGolden('one-way link', remark.replaceAll(`${follower}`, '<follower>').replaceAll(`${leader}`, '<leader>'));
  });
});

test('when the disk of the leader stalls, it steps down and writes continue', async () => {
  await underLoad({ faultyDisks: true }, async (cluster, load) => {
    const leader = await cluster.leader();
    cluster.disk(leader, 'stall', true);
    assert.notEqual(await cluster.leader(leader), leader);
    await load.progress(100);
    cluster.disk(leader, 'stall', false);
    await load.progress(100);
  });
});

test('when an fsync fails on the leader, its process logs the error and exits, and no acknowledged write is lost', async () => {
  await underLoad({ faultyDisks: true }, async (cluster, load) => {
    const leader = await cluster.leader();
    cluster.disk(leader, 'fail', true);
    assert.equal(await cluster.ended(leader), 1);
    assert.match(cluster.log(leader), /ERAFT_FAILED/);
    await load.progress(100);
    cluster.disk(leader, 'fail', false);
    await cluster.start(leader);
    await load.progress(100);
  });
});
