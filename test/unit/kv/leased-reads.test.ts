// Linearizable read frames on replicas that hold a read lease. The simulated cluster has three nodes and one shard.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { seededRandom } from '../../../ts/base/random.js';
import { LINEARIZABLE_PROBE, revisionProbeFrame } from '../../../ts/kv/revision-probe.js';
import { COMMAND, encodeSingleCommand } from '../../../ts/proto/command-batch.js';
import { META_GROUP } from '../../../ts/proto/frame.js';
import { errorCodeOrKind, putFrame, readFrame } from '../../support/simulated/frames.js';
import { pauseApply, replicaOn } from '../../support/simulated/shards.js';
import { FrameClient, Simulation } from '../../support/simulated/simulation.js';

const LEASE_MS = 1_000;

const startCluster = (seed: number) => Simulation.start({ seed, options: { readLeaseMs: LEASE_MS } });

/** Stores the keys a and b, and reads until every node holds a lease. */
function acquireLeases(sim: Simulation) {
  const leader = sim.waitForLeader();
  const client = new FrameClient(sim);
  const put = (key: string, value: string) =>
    assert.equal(client.call(leader, putFrame([{ key, value }])).kind, 'written');
  const read = (node: number, ...keys: string[]) => {
    const response = client.call(node, readFrame(keys));
    return response.kind === 'values' ? response.values : errorCodeOrKind(response);
  };
  /** Returns how many requests were forwarded, and how many ReadIndex rounds were started, during `action`. */
  const messagesOf = (action: () => void) => {
    const sum = (name: 'forwarded' | 'readIndexRounds') =>
      sim.ids.reduce((total, id) => total + sim.kvNode(id).metrics()[name], 0);
    const [forwarded, rounds] = [sum('forwarded'), sum('readIndexRounds')];
    action();
    return { forwarded: sum('forwarded') - forwarded, rounds: sum('readIndexRounds') - rounds };
  };
  for (const key of 'ab') put(key, 'old');
  sim.runUntil(() => {
    for (const id of sim.ids) read(id, 'a');
    sim.run(100);
    return sim.ids.every((id) => replicaOn(sim, id, META_GROUP)?.lease.isHeld);
  }, 'a lease on every node');
  return { leader, follower: (leader % 3) + 1, client, put, read, messagesOf };
}

test('every holder answers a read without a message, and counts its keys', async () => {
  await using sim = await startCluster(1);
  const { read, messagesOf } = acquireLeases(sim);
  for (const id of sim.ids) {
    const { leaseReads } = sim.kvNode(id).metrics();
    const messages = messagesOf(() => assert.deepEqual(read(id, 'a', 'c'), ['old', undefined]));
    assert.deepEqual(messages, { forwarded: 0, rounds: 0 });
    assert.equal(sim.kvNode(id).metrics().leaseReads, leaseReads + 2);
  }
});

test('a read on any holder sees a write that was just acknowledged, without a ReadIndex round', async () => {
  await using sim = await startCluster(2);
  const { put, read, messagesOf } = acquireLeases(sim);
  for (const id of sim.ids) {
    put('a', `new ${id}`);
    assert.equal(messagesOf(() => assert.deepEqual(read(id, 'b', 'a'), ['old', `new ${id}`])).rounds, 0);
  }
});

test('a follower applies a committed write of the key instead of forwarding the read', async () => {
  await using sim = await startCluster(3);
  const { follower, put, read, messagesOf } = acquireLeases(sim);
  put('a', 'new');
  put('b', 'new'); // carries the commit index of the first put
  assert.equal(messagesOf(() => assert.deepEqual(read(follower, 'a'), ['new'])).forwarded, 0);
});

test('a follower that cannot apply forwards only the reads of changed keys', async () => {
  await using sim = await startCluster(4);
  const { follower, put, read, messagesOf } = acquireLeases(sim);
  pauseApply(sim, follower, META_GROUP);
  for (const key of 'ac') put(key, 'new');
  assert.equal(messagesOf(() => assert.deepEqual(read(follower, 'b'), ['old'])).forwarded, 0);
  assert.equal(messagesOf(() => assert.deepEqual(read(follower, 'a'), ['new'])).forwarded, 1);
});

test('a leader that lags in applying waits for a write that a follower has already returned', async () => {
  await using sim = await startCluster(9);
  const { leader, follower, client, read } = acquireLeases(sim);
  const resumeApply = pauseApply(sim, leader, META_GROUP);
  client.send(leader, putFrame([{ key: 'a', value: 'new' }]));
  sim.run(200);
  assert.deepEqual(read(follower, 'a'), ['new']);
  sim.time.at(sim.time.now() + 20, resumeApply);
  assert.deepEqual(read(leader, 'a'), ['new']);
});

test('a follower does not return an expired key whose expiry it has not heard of', async () => {
  await using sim = await startCluster(5);
  const { leader, follower, client, put, read } = acquireLeases(sim);
  client.call(leader, encodeSingleCommand(META_GROUP, COMMAND.put, 'a', Buffer.from('new'), { ttlMs: 200 }));
  put('c', 'new');
  assert.deepEqual(read(follower, 'a'), ['new']);
  sim.hub.faultModel = () => ({ delays: [], inOrder: true }); // drops all frames
  sim.run(210);
  assert.deepEqual(read(follower, 'b'), ['old']);
  assert.notDeepEqual(read(follower, 'a'), ['new']);
});

test('a revision probe goes to the leader, whose lease replaces the ReadIndex round', async () => {
  await using sim = await startCluster(6);
  const { follower, client, messagesOf } = acquireLeases(sim);
  const allKeys = { first: new Uint8Array(0), end: new Uint8Array(0) };
  const probe = Buffer.from(revisionProbeFrame(META_GROUP, allKeys, LINEARIZABLE_PROBE, /* deadlineMs */ 1_000));
  const messages = messagesOf(() => assert.equal(client.call(follower, probe).kind, 'other'));
  assert.deepEqual(messages, { forwarded: 1, rounds: 0 });
});

test('a leader needs a ReadIndex round once its lease has expired, even if no timer has fired', async () => {
  await using sim = await startCluster(7);
  const { leader, read, messagesOf } = acquireLeases(sim);
  // As after a suspend, during which only the lease clock runs.
  sim.node(leader).storage?.leases.start(META_GROUP, /* expiresAtMs */ 0, /* logTimeHorizon */ 0);
  assert.equal(messagesOf(() => read(leader, 'a')).rounds, 1);
});

test('beside 500 writes per second to 1,000 keys, 99 % of the reads on a follower need no message', async () => {
  await using sim = await startCluster(8);
  const { leader, follower, client, messagesOf } = acquireLeases(sim);
  sim.hub.faultModel = () => ({ delays: [1], inOrder: true });
  const random = seededRandom(8);
  const randomKey = () => `key ${Math.floor(random() * 1_000)}`;
  const count = 1_000;
  const { forwarded } = messagesOf(() => {
    for (let i = 0; i < count; i++) {
      client.send(leader, putFrame([{ key: randomKey(), value: 'new' }]));
      client.send(follower, readFrame([randomKey()]));
      sim.run(2);
    }
  });
  assert.ok([...client.responses.values()].every(({ kind }) => kind !== 'error'));
  assert.ok(forwarded <= count / 100, `${forwarded} of ${count} reads were forwarded`);
});

test('a holder that received the last entry late returns the TTL by the clock of the leader', async () => {
  await using sim = await startCluster(43);
  const { leader, follower, client, read, messagesOf } = acquireLeases(sim);
  client.call(leader, encodeSingleCommand(META_GROUP, COMMAND.touch, 'a', undefined, { ttlMs: 60_000 }));
  await sim.crash(follower);
  sim.run(3_000);
  await sim.start(follower);
  for (let i = 0; i < 10; i++) {
    read(follower, 'a');
    sim.run(100);
  }
  const { forwarded } = messagesOf(() => {
    const response = client.call(follower, readFrame(['a']));
    // Of the 60 s, three have passed while the follower was down, and one since its restart.
    assert.equal(response.kind === 'values' && Math.round((response.lastTtlMs ?? 0) / 1_000), 56);
  });
  assert.equal(forwarded, 0);
});
