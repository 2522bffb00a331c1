// Key-value service tests from MIT's distributed systems course 6.824, lab 3A, and tests of reads on a deposed leader.
//
// Pausing a node's `clock` freezes its process.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Clerk } from '../../support/scenarios/clerk.js';
import { runOwnKeyWorkload, type WorkloadOptions } from '../../support/scenarios/generic-workload.js';
import { runRandomKeyWorkload } from '../../support/scenarios/random-key-workload.js';
import { appendSequentially } from '../../support/scenarios/sequential-appends.js';
import { seededTest, seeds } from '../../support/seeds.js';
import { RaftHarness } from '../../support/simulated/raft-harness.js';

const EXPECTED_RESULT = 'each append is applied once and in order, and each read returns the current value';
const CASES: readonly (Omit<WorkloadOptions, 'seed'> & { readonly name: string })[] = [
  { name: 'Basic3A: one client', clients: 1, replicas: 5 },
  { name: 'Concurrent3A: five clients', clients: 5, replicas: 5 },
  { name: 'Unreliable3A: five clients, message loss', clients: 5, replicas: 5, unreliable: true },
  { name: 'ManyPartitionsOneClient3A: one client, partitions', clients: 1, replicas: 5, partitions: true },
  { name: 'ManyPartitionsManyClients3A: five clients, partitions', clients: 5, replicas: 5, partitions: true },
  { name: 'PersistOneClient3A: one client, crashes of all nodes', clients: 1, replicas: 5, crash: true },
  { name: 'PersistConcurrent3A: five clients, crashes of all nodes', clients: 5, replicas: 5, crash: true },
  {
    name: 'PersistConcurrentUnreliable3A: five clients, message loss, crashes of all nodes',
    ...{ clients: 5, replicas: 5, unreliable: true, crash: true },
  },
  {
    name: 'PersistPartition3A: five clients, partitions, crashes of all nodes',
    ...{ clients: 5, replicas: 5, partitions: true, crash: true },
  },
  {
    name: 'PersistPartitionUnreliable3A: five clients, message loss, partitions, crashes of all nodes',
    ...{ clients: 5, replicas: 5, unreliable: true, partitions: true, crash: true },
  },
];

for (const [i, { name, ...options }] of CASES.entries()) {
  for (const seed of seeds(3101 + i)) {
    seededTest(`${name}: ${EXPECTED_RESULT}`, seed, () => runOwnKeyWorkload({ seed, ...options }));
  }
}

for (const seed of seeds(3201)) {
  const title =
    'PersistPartitionUnreliableLinearizable3A: 15 clients on random keys see a linearizable history under all faults';
  seededTest(title, seed, () =>
    runRandomKeyWorkload({ seed, clients: 15, replicas: 7, unreliable: true, crash: true, partitions: true }),
  );
}

test('Speed3A: 1,000 sequential appends take less than 5 ms each, so they do not wait for a tick', async () => {
  await appendSequentially(/* seed */ 3001);
});

for (const seed of seeds(3011, 3012, 3013)) {
  seededTest(
    `UnreliableOneKey3A: under message loss, appends of five clients to one key are applied once and in client order`,
    seed,
    async () => {
      await using harness = await RaftHarness.open({ seed, replicas: 3 });
      harness.unreliable = true;
      new Clerk(harness).call({ op: 'put', key: 'k', value: '' });
      let activeClients = 5;
      for (let client = 0; client < 5; client++) {
        const clerk = new Clerk(harness);
        const appendNext = (n: number): void => {
          if (n === 10) activeClients--;
          else clerk.submit({ op: 'append', key: 'k', value: `x ${client} ${n} y` }, () => appendNext(n + 1));
        };
        appendNext(0);
      }
      harness.runUntil(() => activeClients === 0, 'all clients to finish', 60_000);
      const tokens = new Clerk(harness).call({ op: 'get', key: 'k' }).match(/x \d+ \d+ y/g) ?? [];
      for (let client = 0; client < 5; client++) {
        const clientTokens = tokens.filter((token) => token.startsWith(`x ${client} `));
        assert.deepEqual(clientTokens, Array.from({ length: 10 }, (_, n) => `x ${client} ${n} y`)); // biome-ignore format: one line
      }
      assert.equal(tokens.length, 50);
    },
  );
}

test('OnePartition3A: during a partition only the majority serves requests, and minority requests complete after it heals', async () => {
  await using harness = await RaftHarness.open({ seed: 3021, replicas: 5 });
  new Clerk(harness).call({ op: 'put', key: '1', value: '13' });
  const leader = harness.waitForLeader();
  const minority = [harness.nextId(leader), leader];
  const majority = harness.ids.filter((id) => !minority.includes(id));
  harness.partition(majority, minority);
  const [majorityClerk, minorityWriter, minorityReader] = [majority, minority, minority].map(
    (nodeIds) => new Clerk(harness, nodeIds),
  ) as [Clerk, Clerk, Clerk];
  majorityClerk.call({ op: 'put', key: '1', value: '14' });
  assert.equal(majorityClerk.call({ op: 'get', key: '1' }), '14');

  let [written, read]: [boolean, string | null] = [false, null];
  minorityWriter.submit({ op: 'put', key: '1', value: '15' }, () => {
    written = true;
  });
  minorityReader.submit({ op: 'get', key: '1' }, (value) => {
    read = value;
  });
  harness.run(1_000);
  assert.deepEqual([written, read], [false, null], 'a request completed in the minority');
  majorityClerk.call({ op: 'put', key: '1', value: '16' });
  assert.equal(majorityClerk.call({ op: 'get', key: '1' }), '16');
  assert.deepEqual([written, read], [false, null], 'a request completed in the minority');

  harness.connect(...harness.ids);
  harness.run(1_000);
  harness.runUntil(() => written && read !== null, 'both minority requests to complete', 3_000);
  assert.ok(read === '15' || read === '16', `${read}`);
  assert.equal(majorityClerk.call({ op: 'get', key: '1' }), '15');
  // Asserts that all stores contain exactly the applied writes.
  harness.verify();
});

test('a leader that was paused while a new leader was elected does not return an outdated value', async () => {
  await using harness = await RaftHarness.open({ seed: 3031, replicas: 3 });
  const clerk = new Clerk(harness);
  clerk.call({ op: 'put', key: '1', value: 'before' });
  const oldLeader = harness.waitForLeader();
  const others = harness.ids.filter((id) => id !== oldLeader);
  const { clock } = harness.sim.node(oldLeader);
  harness.partition([oldLeader], others); // Messages sent to it during the pause are lost.
  clock?.pause();
  harness.runUntil(() => others.some((id) => harness.isLeader(id)), 'a new leader');
  new Clerk(harness, others).call({ op: 'put', key: '1', value: 'after' });
  let result: string | null = null;
  new Clerk(harness, [oldLeader]).submit({ op: 'get', key: '1' }, (value) => {
    result = value;
  });
  harness.run(0.2); // The read arrives at the old leader.
  assert.ok(harness.isLeader(oldLeader), 'the old leader must not know of the new term yet');
  harness.connect(oldLeader);
  clock?.resume();
  harness.runUntil(() => result !== null, 'a response');
  assert.equal(result, 'after');
});

test('a read forwarded to a deposed leader does not return a stale value', async () => {
  await using harness = await RaftHarness.open({ seed: 3032, replicas: 5 });
  new Clerk(harness).call({ op: 'put', key: '1', value: 'before' });
  const oldLeader = harness.waitForLeader();
  const follower = harness.nextId(oldLeader);
  const others = harness.ids.filter((id) => id !== oldLeader && id !== follower);
  harness.run(500); // Let the follower receive the write.
  harness.partition([oldLeader, follower], others);
  for (const id of [oldLeader, follower]) harness.sim.node(id).clock?.pause();
  harness.runUntil(() => others.some((id) => harness.isLeader(id)), 'a new leader');
  new Clerk(harness, others).call({ op: 'put', key: '1', value: 'after' });
  for (const id of [oldLeader, follower]) harness.sim.node(id).clock?.resume();
  const forwardedBefore = harness.sim.kvNode(follower).metrics().forwarded;
  let result: string | null = null;
  new Clerk(harness, [follower]).submit({ op: 'get', key: '1' }, (value) => {
    result = value;
  });
  harness.runUntil(
    () => harness.sim.kvNode(follower).metrics().forwarded > forwardedBefore,
    'the read to be forwarded',
  );
  assert.ok(harness.isLeader(oldLeader), 'the old leader must not know of the new term yet');
  harness.run(400);
  assert.equal(result, null);
  harness.connect(...harness.ids);
  harness.runUntil(() => result !== null, 'a response');
  assert.equal(result, 'after');
});
