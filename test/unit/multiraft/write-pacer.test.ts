import assert from 'node:assert/strict';
import { mock, test } from 'node:test';
import { KiB, MiB } from '../../../ts/base/limits.js';
import { groupBacklog } from '../../../ts/multiraft/log/write-pacer.js';
import { ShardedHarness } from '../../support/simulated/sharded-harness.js';

test('a leader paces by its own backlog, or by the one that a quorum cannot avoid', () => {
  for (const [own, voters, expected] of [
    [0, [0, 0, 0.9], 0],
    [0, [0, 0.3, 0.9], 0.3],
    [0.5, [0.5, 0, 0], 0.5],
    [0, [0, 0.4], 0.4],
    [0, [0, undefined, 0.9], 0.9],
    [0, [0, 0, 0, 0.8, 0.9], 0],
  ] as const)
    assert.equal(groupBacklog(own, voters), expected);
});

/** Makes the nodes report the largest backlog, at which they take 1 MiB per second. */
async function slowDown(harness: ShardedHarness, nodes: readonly number[]): Promise<void> {
  for (const id of nodes) {
    const storage = harness.sim.node(id).storage ?? assert.fail();
    const poll = storage.poll.bind(storage);
    mock.method(storage, 'poll', () => ({ ...poll(), compactionBacklog: 1 }));
  }
  await harness.runFor(2_000);
}

test('shards share the rate, and a small write and the read of an expired key pass a long queue', async () => {
  await using harness = await ShardedHarness.open({ seed: 6404, nodes: 1, splits: '246' });
  await harness.runUntilDone(harness.client.put('1-expires', 'x', { ttlMs: 3_000 }));
  await slowDown(harness, [1]);
  const clients = await Promise.all(Array.from({ length: 120 }, () => harness.connect({ timeoutMs: 60_000 })));
  let doneCount = 0;
  const writes = clients.map((client, i) =>
    client.put(`${'1357'[i % 4]}${i}`, new Uint8Array(100_000)).then(() => doneCount++),
  );
  await harness.runFor(4_000);
  // 4 s at 1 MiB per second allow about 40 writes for all shards together.
  assert.ok(doneCount > 20 && doneCount < 60, `${doneCount} writes`);
  const soon = { timeoutMs: 2_000 };
  const [value] = await harness.runUntilDone(
    Promise.all([harness.client.get('1-expires', soon), harness.client.put('1', 'x', soon)]),
  );
  assert.equal(value, undefined);
  await harness.runUntilDone(Promise.all(writes));
});

test('large writes to many shards do not delay a small write to another', async () => {
  await using harness = await ShardedHarness.open({ seed: 6406, nodes: 1, splits: '12345678' });
  await slowDown(harness, [1]);
  const client = await harness.connect({ timeoutMs: 60_000 });
  const writes = [...'12345678'].map((key) => client.put(key, new Uint8Array(900_000)));
  for (let i = 0; i < 3; i++) {
    await harness.runFor(500);
    await harness.runUntilDone(harness.client.put('0', 'x', { timeoutMs: 2_000 }));
  }
  await harness.runUntilDone(Promise.all(writes));
});

test('a load that is spread evenly over many shards is paced too', async () => {
  await using harness = await ShardedHarness.open({ seed: 6405, nodes: 1, splits: '2468' });
  await slowDown(harness, [1]);
  const client = await harness.connect({ timeoutMs: 60_000 });
  let doneCount = 0;
  const writes: Promise<unknown>[] = [];
  // Each of five shards is offered 0.8 MB per second.
  for (let i = 0; i < 200; i++) {
    writes.push(client.put(`${'13579'[i % 5]}`, new Uint8Array(40_000)).then(() => doneCount++));
    await harness.runFor(10);
  }
  // 2 s at 1 MiB per second allow about 50 writes.
  assert.ok(doneCount < 70, `${doneCount} writes`);
  await harness.runUntilDone(Promise.all(writes));
});

for (const [slowNodes, isPaced] of [
  [[1], true],
  [[2, 3], true],
  [[3], false],
] as const)
  test(`a burst of writes is ${isPaced ? 'spread evenly' : 'not delayed'} if the compactions of nodes ${slowNodes} are behind`, async () => {
    await using harness = await ShardedHarness.open({ seed: 6401, nodes: 3, splits: '' });
    await harness.runUntilDone(harness.cluster.lead(1));
    await slowDown(harness, slowNodes);
    const clients = await Promise.all(Array.from({ length: 32 }, () => harness.connect({ timeoutMs: 20_000 })));
    const value = new Uint8Array((3 * MiB) / clients.length).map((_, i) => i / KiB);
    let doneCount = 0;
    const writes = clients.map((client, i) => client.put(`key${i}`, value).then(() => doneCount++));
    const counts: number[] = [];
    while (doneCount < clients.length) {
      const before = doneCount;
      await harness.runFor(500);
      counts.push(doneCount - before);
    }
    await Promise.all(writes);
    if (isPaced) assert.ok(counts.length >= 5 && counts.every((count) => count > 0 && count < 10), `${counts}`);
    else assert.deepEqual(counts, [32]);
    for (const i of clients.keys()) assert.deepEqual(await harness.runUntilDone(harness.client.get(`key${i}`)), value);
  });
