// The order of work within a turn, and the batching of proposals by group commit.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { DEFAULT_RAFT_TIMEOUTS } from '../../ts/host/options.js';
import { putFrame } from '../support/simulated/frames.js';
import { base64, groupAt, of, place, until } from '../support/simulated/shards.js';
import { Asker, Simulation } from '../support/simulated/simulation.js';

const KiB = 1024;

test('a leader sends entries to its peers before it wakes the WAL writer thread', async () => {
  await using sim = new Simulation({ seed: 411 });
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
    const log = sim.process(id).storage?.log;
    assert.ok(log);
    const submit = log.submit.bind(log);
    const write = log.startWrite.bind(log);
    log.submit = (...records) => {
      order.push(`${id} submit`);
      return submit(...records);
    };
    log.startWrite = () => {
      order.push(`${id} write`);
      write();
    };
  }
  const leader = sim.untilLeader();
  sim.run(1_000);
  order.length = 0;
  new Asker(sim).send(leader, putFrame([{ key: 'a', value: '1' }]));
  sim.until(() => order.includes(`${leader} write`), 'a write');
  const ours = order.filter((what) => what.startsWith(`${leader} `));
  const submitted = ours.indexOf(`${leader} submit`);
  assert.deepEqual(ours.slice(submitted, submitted + 3), [`${leader} submit`, `${leader} flush`, `${leader} write`]);
});

/**
 * Starts a cluster whose leader is partitioned and has one entry pending on a stalled disk. Then sends `puts` more
 * writes, each in its own turn.
 */
async function gathering(seed: number, puts: number, value: string) {
  const sim = await Simulation.start({ seed });
  const leader = sim.untilLeader();
  sim.run(1_000);
  for (const other of sim.ids) if (other !== leader) sim.hub.partitionOneWay(other, leader);
  sim.process(leader).stalled = true;
  const asker = new Asker(sim);
  const log = () => sim.node(leader).service.status();
  const first = log().lastIndex + 1;
  asker.send(leader, putFrame([{ key: 'first', value: '1' }]));
  sim.until(() => log().lastIndex === first, 'the first entry');
  for (let i = 0; i < puts; i++) {
    asker.send(leader, putFrame([{ key: 'later', value }]));
    sim.run(1);
  }
  return { sim, leader, asker, log, first };
}

test('commands that arrive during a WAL write are batched into one entry when the write completes', async () => {
  const { sim, leader, asker, log, first } = await gathering(412, 5, 'v');
  await using _ = sim;
  assert.equal(log().lastIndex, first);
  sim.process(leader).stalled = false;
  sim.until(() => log().lastIndex > first, 'the next entry');
  assert.equal(log().lastIndex, first + 1);
  sim.hub.partition();
  sim.until(() => asker.answers.size === 6, 'the responses');
});

test("a batch is proposed once the previous entry commits, even if the leader's disk is still stalled", async () => {
  const { sim, log, first } = await gathering(413, 5, 'v');
  await using _ = sim;
  assert.equal(log().commitIndex, first - 1);
  sim.hub.partition();
  sim.until(() => log().lastIndex > first, 'the next entry', 300);
  assert.deepEqual([log().lastIndex, log().commitIndex], [first + 1, first]);
});

test('a batch that reaches the size limit is proposed without waiting', async () => {
  const { sim, log, first } = await gathering(414, 5, 'v'.repeat(25 * KiB));
  await using _ = sim;
  assert.equal(log().lastIndex, first + 1);
});

test("a shard's commands wait for another shard's WAL write, but for at most one tick", async () => {
  await using sim = await Simulation.start({ seed: 415 });
  const leader = sim.untilLeader();
  await place(sim, leader, { type: 'split', key: base64('m') });
  const lasts = (): (number | undefined)[] => [2, 3].map((id) => groupAt(sim, leader, id)?.raft.lastIndex);
  await until(sim, () => [2, 3].every((id) => groupAt(sim, leader, id)?.isEstablishedLeader === true), 'both shards have a leader');
  const [left = 0, right = 0] = lasts();
  for (const other of sim.ids) if (other !== leader) sim.hub.partitionOneWay(other, leader);
  sim.process(leader).stalled = true;
  const asker = new Asker(sim);
  asker.send(leader, of(2, putFrame([{ key: 'a', value: '1' }])));
  sim.until(() => lasts()[0] === left + 1, 'the first entry');
  asker.send(leader, of(3, putFrame([{ key: 'x', value: '1' }])));
  sim.run(1);
  assert.deepEqual(lasts(), [left + 1, right]);
  sim.until(() => lasts()[1] === right + 1, 'an entry of the other shard', DEFAULT_RAFT_TIMEOUTS.heartbeatIntervalMs);
});
