// The order of work within a turn (one iteration of a node's event loop), and group commit: while a WAL write is in
// flight, new commands of all shards wait, and then share the next write. `sim.hub` is the simulated network, and
// `sim.hub.partition()` without arguments heals it.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { DEFAULT_RAFT_TIMEOUTS } from '../../../ts/multiraft/options.js';
import { putFrame } from '../../support/simulated/frames.js';
import { base64, replicaOn, requestPlacement, runUntilAsync, withGroup } from '../../support/simulated/shards.js';
import { FrameClient, Simulation } from '../../support/simulated/simulation.js';

const KiB = 1024;

test('a leader sends entries to its peers before it wakes the WAL writer thread', async () => {
  await using sim = new Simulation({ seed: 411 });
  // Each element is a node id and a call: `submit` queues entries in the WAL, `flush` sends the queued messages to
  // peers, and `write` wakes the WAL writer thread.
  const order: string[] = [];
  const endpoint = sim.hub.endpoint.bind(sim.hub);
  sim.hub.endpoint = (id) => {
    const network = endpoint(id);
    const flush = network.flush.bind(network);
    network.flush = () => {
      order.push(`${id} flush`);
      flush();
    };
    return network;
  };
  for (const id of sim.ids) {
    await sim.start(id);
    const wal = sim.node(id).storage?.log;
    assert.ok(wal);
    const submit = wal.submit.bind(wal);
    const write = wal.startWrite.bind(wal);
    wal.submit = (...records) => {
      order.push(`${id} submit`);
      return submit(...records);
    };
    wal.startWrite = () => {
      order.push(`${id} write`);
      write();
    };
  }
  const leader = sim.waitForLeader();
  sim.run(1_000);
  order.length = 0;
  new FrameClient(sim).send(leader, putFrame([{ key: 'a', value: '1' }]));
  sim.runUntil(() => order.includes(`${leader} write`), 'a write');
  const leaderCalls = order.filter((call) => call.startsWith(`${leader} `));
  const submitPosition = leaderCalls.indexOf(`${leader} submit`);
  assert.deepEqual(leaderCalls.slice(submitPosition, submitPosition + 3), [
    `${leader} submit`,
    `${leader} flush`,
    `${leader} write`,
  ]);
});

/**
 * Starts a cluster whose leader cannot commit its last entry, at `firstIndex`: the leader's disk is stalled, and the
 * followers' acknowledgements do not reach it. Then sends `puts` more writes, each in its own turn.
 */
async function withStalledLeader(seed: number, puts: number, value: string) {
  const sim = await Simulation.start({ seed });
  const leader = sim.waitForLeader();
  sim.run(1_000);
  for (const other of sim.ids) if (other !== leader) sim.hub.partitionOneWay(other, leader);
  sim.node(leader).isDiskStalled = true;
  const client = new FrameClient(sim);
  const leaderStatus = () => sim.kvNode(leader).service.status();
  const firstIndex = leaderStatus().lastIndex + 1;
  client.send(leader, putFrame([{ key: 'first', value: '1' }]));
  sim.runUntil(() => leaderStatus().lastIndex === firstIndex, 'the first entry');
  for (let i = 0; i < puts; i++) {
    client.send(leader, putFrame([{ key: 'later', value }]));
    sim.run(1);
  }
  return { sim, leader, client, leaderStatus, firstIndex };
}

test('commands that arrive during a WAL write are batched into one entry when the write completes', async () => {
  const { sim, leader, client, leaderStatus, firstIndex } = await withStalledLeader(412, 5, 'v');
  await using _ = sim;
  assert.equal(leaderStatus().lastIndex, firstIndex);
  sim.node(leader).isDiskStalled = false;
  sim.runUntil(() => leaderStatus().lastIndex > firstIndex, 'the next entry');
  assert.equal(leaderStatus().lastIndex, firstIndex + 1);
  sim.hub.partition();
  sim.runUntil(() => client.responses.size === 6, 'the responses');
});

test("a batch is proposed once the previous entry commits, even if the leader's disk is still stalled", async () => {
  const { sim, leaderStatus, firstIndex } = await withStalledLeader(413, 5, 'v');
  await using _ = sim;
  assert.equal(leaderStatus().commitIndex, firstIndex - 1);
  sim.hub.partition();
  sim.runUntil(() => leaderStatus().lastIndex > firstIndex, 'the next entry', /* timeoutMs */ 300);
  assert.deepEqual([leaderStatus().lastIndex, leaderStatus().commitIndex], [firstIndex + 1, firstIndex]);
});

test('a batch that reaches the size limit is proposed without waiting', async () => {
  // The limit is 64 KiB, which the third put reaches. The last two puts wait again.
  const { sim, leaderStatus, firstIndex } = await withStalledLeader(414, 5, 'v'.repeat(25 * KiB));
  await using _ = sim;
  assert.equal(leaderStatus().lastIndex, firstIndex + 1);
});

test("a shard's commands wait for another shard's WAL write, but for at most one tick", async () => {
  await using sim = await Simulation.start({ seed: 415 });
  const leader = sim.waitForLeader();
  await requestPlacement(sim, leader, { type: 'split', key: base64('m') });
  // The split has created groups 2 (keys below `m`) and 3.
  const lastIndexes = (): (number | undefined)[] => [2, 3].map((id) => replicaOn(sim, leader, id)?.lastIndex);
  await runUntilAsync(
    sim,
    () => [2, 3].every((id) => replicaOn(sim, leader, id)?.isEstablishedLeader === true),
    'both shards have a leader',
  );
  const [leftLastIndex = 0, rightLastIndex = 0] = lastIndexes();
  for (const other of sim.ids) if (other !== leader) sim.hub.partitionOneWay(other, leader);
  sim.node(leader).isDiskStalled = true;
  const client = new FrameClient(sim);
  client.send(leader, withGroup(2, putFrame([{ key: 'a', value: '1' }])));
  sim.runUntil(() => lastIndexes()[0] === leftLastIndex + 1, 'the first entry');
  client.send(leader, withGroup(3, putFrame([{ key: 'x', value: '1' }])));
  sim.run(1);
  assert.deepEqual(lastIndexes(), [leftLastIndex + 1, rightLastIndex]);
  sim.runUntil(
    () => lastIndexes()[1] === rightLastIndex + 1,
    'an entry of the other shard',
    // The timeout: one tick.
    DEFAULT_RAFT_TIMEOUTS.heartbeatIntervalMs,
  );
});
