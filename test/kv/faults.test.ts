// Crashes, partitions, process pauses and disk faults on a simulated three-node cluster with one shard.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { PEER_FRAME, PEER_PREFIX_BYTES } from '../../ts/proto/peer-frames.js';
import { encodeSnapshotOffer } from '../../ts/proto/snapshot-frames.js';
import { goldenFile } from '../support/golden.js';
import { goldenErrors, maskNumbers } from '../support/messages.js';
import { codeOf, putFrame, readFrame } from '../support/simulated/frames.js';
import { Asker, fillDisk, Simulation } from '../support/simulated/simulation.js';

const goldenError = goldenErrors(goldenFile(import.meta.url));

const valueIn = (answer: ReturnType<Asker['ask']>): string | undefined => {
  assert.equal(answer.kind, 'values', JSON.stringify(answer));
  return answer.kind === 'values' ? answer.values[0] : undefined;
};

/** Writes `k<i>` = `v<i>` through a node, and returns the response code. */
const write = (asker: Asker, to: number, i: number): string =>
  codeOf(asker.ask(to, putFrame([{ key: `k${i}`, value: `v${i}` }])));

test('when the leader crashes, a new leader is elected and has every acknowledged write', async () => {
  await using sim = await Simulation.start({ seed: 11 });
  const asker = new Asker(sim);
  const first = sim.untilLeader();
  for (let i = 0; i < 20; i++) assert.equal(write(asker, first, i), 'written');
  await sim.crash(first);
  const rest = sim.ids.filter((id) => id !== first);
  const second = sim.untilLeader(rest);
  assert.notEqual(second, first);
  for (let i = 0; i < 20; i++) assert.equal(valueIn(asker.ask(second, readFrame([`k${i}`]))), `v${i}`);
  await sim.start(first);
  assert.equal(write(asker, second, 20), 'written');
  sim.until(
    () => sim.node(first).service.status().lastIndex === sim.node(second).service.status().lastIndex,
    'catch-up',
  );
  assert.equal(valueIn(asker.ask(first, readFrame(['k20']))), 'v20');
});

for (const seed of [21, 22, 23]) {
  test(`acknowledged writes survive the crash of any one node and of all nodes; seed ${seed}`, async () => {
    await using sim = await Simulation.start({ seed });
    const asker = new Asker(sim);
    const acknowledged = new Map<string, string>();
    const attempted = new Map<string, Set<string>>();
    let i = 0;
    for (let round = 0; round < 6; round++) {
      const leader = sim.untilLeader();
      const asked = new Map<number, [string, string]>();
      for (let n = 0; n < 15; n++, i++) {
        const [key, value] = [`k${i % 9}`, `v${i}`];
        attempted.set(key, (attempted.get(key) ?? new Set()).add(value));
        asked.set(asker.send(leader, putFrame([{ key, value }])), [key, value]);
        sim.run(sim.random());
      }
      sim.run(3 * sim.random());
      const victims = round === 5 ? sim.ids : [round % 2 === 0 ? leader : (sim.ids.find((id) => id !== leader) ?? 1)];
      for (const id of victims) await sim.crash(id);
      for (const [request, [key, value]] of asked) {
        const answer = asker.answers.get(request);
        if (answer?.kind === 'written') acknowledged.set(key, value);
        else acknowledged.delete(key); // The outcome is unknown, so any attempted value is valid.
      }
      sim.run(50);
      for (const id of victims) await sim.start(id);
    }
    const leader = sim.untilLeader();
    for (const [key, values] of attempted) {
      const value = valueIn(asker.ask(leader, readFrame([key])));
      const acked = acknowledged.get(key);
      if (acked !== undefined) assert.equal(value, acked);
      else assert.ok(value === undefined || values.has(value), `${key} is ${value}`);
    }
  });
}

test('a leader partitioned into a minority acknowledges nothing and steps down, while the majority accepts writes', async () => {
  await using sim = await Simulation.start({ seed: 31 });
  const asker = new Asker(sim);
  const old = sim.untilLeader();
  assert.equal(write(asker, old, 0), 'written');
  const rest = sim.ids.filter((id) => id !== old);
  sim.hub.partition([old], rest);
  const doomed = asker.send(old, putFrame([{ key: 'k0', value: 'doomed' }], { deadlineMs: 10_000 }));
  const blind = asker.send(old, readFrame(['k0'], { deadlineMs: 10_000 }));
  const leader = sim.untilLeader(rest);
  assert.equal(codeOf(asker.ask(leader, putFrame([{ key: 'k0', value: 'new' }]))), 'written');
  sim.until(() => sim.node(old).service.status().role !== 'leader', 'the old leader to step down');
  sim.until(() => asker.answers.has(doomed) && asker.answers.has(blind), 'responses from the old leader');
  const [write1, read1] = [asker.answers.get(doomed), asker.answers.get(blind)];
  assert.equal(write1 === undefined ? '' : codeOf(write1), 'ERAFT_OUTCOME_UNKNOWN');
  assert.equal(read1 === undefined ? '' : codeOf(read1), 'ERAFT_NOT_LEADER');
  sim.hub.heal();
  sim.run(3_000);
  for (const id of sim.ids) assert.equal(valueIn(asker.ask(id, readFrame(['k0']))), 'new');
});

test('a leader with a stalled disk steps down, and catches up as a follower when the disk recovers', async () => {
  await using sim = await Simulation.start({ seed: 41 });
  const asker = new Asker(sim);
  const old = sim.untilLeader();
  sim.process(old).stalled = true;
  const request = asker.send(old, putFrame([{ key: 'a', value: 'by the other two' }], { deadlineMs: 10_000 }));
  const rest = sim.ids.filter((id) => id !== old);
  const leader = sim.untilLeader(rest);
  assert.notEqual(leader, old);
  assert.equal(codeOf(asker.ask(leader, putFrame([{ key: 'b', value: '2' }]))), 'written');
  sim.run(3_000);
  assert.equal(sim.node(old).service.status().role, 'follower', 'a node with a stalled disk must neither lead nor campaign');
  assert.ok(asker.answers.has(request));
  sim.process(old).stalled = false;
  const [a, b] = [sim.node(old).service, sim.node(leader).service];
  sim.until(() => a.status().appliedIndex === b.status().commitIndex, 'the old leader to catch up');
  assert.equal(valueIn(asker.ask(old, readFrame(['b']))), '2');
});

test('a read blocked by the stalled disk of the leader fails with ERAFT_NOT_LEADER when the leader steps down', async () => {
  await using sim = await Simulation.start({ seed: 42 });
  const asker = new Asker(sim);
  const old = sim.untilLeader();
  assert.equal(codeOf(asker.ask(old, putFrame([{ key: 'a', value: '1' }]))), 'written');
  sim.process(old).stalled = true;
  asker.send(old, putFrame([{ key: 'a', value: '2' }]));
  sim.run(100); // The two followers commit the write.
  const read = asker.send(old, readFrame(['a'], { deadlineMs: 60_000 }));
  sim.run(4_000);
  assert.equal(codeOf(asker.answers.get(read) ?? assert.fail('no response')), 'ERAFT_NOT_LEADER');
  assert.equal(valueIn(asker.ask(old, readFrame(['a']))), '2', 'the new leader must serve the retry');
});

test('a follower that resumes after a process pause does not start an election', async () => {
  await using sim = await Simulation.start({ seed: 51 });
  const leader = sim.untilLeader();
  const follower = sim.ids.find((id) => id !== leader) ?? 0;
  const { term } = sim.node(leader).service.status();
  sim.process(follower).clock?.pause();
  sim.run(5_000);
  sim.process(follower).resume();
  sim.run(2_000);
  assert.deepEqual([sim.leader(), sim.node(leader).service.status().term], [leader, term], sim.describe());
});

test('after a failed fsync, the node fails pending and new requests with ERAFT_FAILED, and the cluster stays available', async () => {
  await using sim = await Simulation.start({ seed: 61 });
  const asker = new Asker(sim);
  const old = sim.untilLeader();
  sim.run(200);
  sim.process(old).storage?.failOperation(1, 'error');
  const request = asker.send(old, putFrame([{ key: 'a', value: '1' }]));
  sim.until(() => sim.process(old).failed !== null, 'the node to report the failure');
  const answer = asker.answers.get(request);
  assert.equal(answer === undefined ? '' : codeOf(answer), 'ERAFT_FAILED');
  assert.equal(answer?.kind === 'error' ? answer.error.outcome : '', 'unknown');
  assert.equal(sim.node(old).service.status().role, 'failed');
  assert.equal(codeOf(asker.ask(old, putFrame([{ key: 'a', value: '2' }]))), 'ERAFT_FAILED');
  const leader = sim.untilLeader(sim.ids.filter((id) => id !== old));
  assert.equal(codeOf(asker.ask(leader, putFrame([{ key: 'a', value: '3' }]))), 'written');
});

test('a local disk failure found while handling a peer message fails the node, not the peer connection', async () => {
  await using sim = await Simulation.start({ seed: 62 });
  const asker = new Asker(sim);
  const leader = sim.untilLeader();
  sim.run(200);
  const follower = sim.process(sim.ids.find((id) => id !== leader) ?? 0);
  const { host, storage } = follower;
  assert.ok(host !== null && storage !== null);
  storage.failOperation(1, 'error');
  asker.send(leader, putFrame([{ key: 'a', value: '1' }]));
  for (let i = 0; i < 10_000 && storage.failure() === undefined; i++) sim.time.step();
  assert.ok(storage.failure() !== undefined && host.failure === null, 'the node must not have noticed the failure yet');
  const { term } = host.group.raft;
  const of = { group: 1, term, logTerm: term, id: '0123456789abcdef'.repeat(2) };
  const frame = encodeSnapshotOffer({ ...of, transfer: 1, index: 1_000, chunks: 3, bytes: 3_000 });
  follower.events?.onFrame(leader, PEER_FRAME.snapshotOffer, frame.subarray(PEER_PREFIX_BYTES), new Uint8Array(0));
  goldenError('log write fails', 'ERAFT_FAILED', { mask: maskNumbers })(follower.failed);
});

test('a follower that lags far behind catches up from the on-disk log of the leader', async () => {
  await using sim = await Simulation.start({ seed: 71, options: { limits: { appendBytesMax: 64 * 1024 } } });
  const asker = new Asker(sim);
  const leader = sim.untilLeader();
  const behind = sim.ids.find((id) => id !== leader) ?? 0;
  await sim.crash(behind);
  const big = 'x'.repeat(100_000);
  for (let i = 0; i < 80; i++)
    assert.equal(codeOf(asker.ask(leader, putFrame([{ key: `k${i}`, value: `${i}${big}` }]))), 'written');
  await sim.start(behind);
  const [a, b] = [sim.node(behind).service, sim.node(leader).service];
  sim.until(() => a.status().appliedIndex === b.status().commitIndex, 'catch-up');
  const stale = asker.ask(behind, readFrame(['k0', 'k79'], { stale: true }));
  assert.deepEqual(stale.kind === 'values' && stale.values.map((v) => v?.length), [100_001, 100_002]);
});

test('when all disks are full, writes are rejected as not applied and reads succeed; writes resume when space is freed', async () => {
  await using sim = await Simulation.start({ seed: 81 });
  const asker = new Asker(sim);
  const leader = sim.untilLeader();
  assert.equal(write(asker, leader, 0), 'written');
  const empty = sim.ids.map((id) => fillDisk(sim, id));
  sim.run(300);
  const refused = asker.ask(leader, putFrame([{ key: 'k0', value: 'refused' }]));
  assert.equal(codeOf(refused), 'ERAFT_DISK_FULL');
  assert.equal(refused.kind === 'error' && refused.error.outcome, 'not-applied');
  assert.equal(valueIn(asker.ask(leader, readFrame(['k0']))), 'v0');
  assert.equal(sim.node(leader).service.status().diskFull, true);
  for (const makeRoom of empty) makeRoom();
  sim.run(300);
  assert.equal(valueIn(asker.ask(leader, readFrame(['k0']))), 'v0');
  assert.equal(write(asker, leader, 1), 'written');
});

test('the log is compacted once entries are replicated and flushed, and the data survives a restart', async () => {
  await using sim = await Simulation.start({ seed: 91, options: { limits: { maxLogBytes: 1 } } });
  const asker = new Asker(sim);
  const leader = sim.untilLeader();
  const big = 'x'.repeat(500_000);
  for (let i = 0; i < 120; i++) {
    const answer = asker.ask(leader, putFrame([{ key: `k${i % 10}`, value: `${i}${big}` }]));
    assert.equal(codeOf(answer), 'written');
    sim.run(20);
  }
  sim.until(() => sim.ids.every((id) => sim.node(id).service.status().firstIndex > 1), 'every log to be compacted');
  for (const id of sim.ids) await sim.crash(id);
  for (const id of sim.ids) await sim.start(id);
  const answer = asker.ask(sim.untilLeader(), readFrame(['k9', 'k0']));
  assert.deepEqual(answer.kind === 'values' && answer.values.map((v) => v?.slice(0, 4)), ['119x', '110x']);
});

test('when writes arrive faster than the disk accepts them, the node applies backpressure and loses none', async () => {
  const storage = { queueBytesMax: 4 * 1024 * 1024 + 4096 };
  await using sim = await Simulation.start({ seed: 92, options: { storage } });
  const asker = new Asker(sim);
  const leader = sim.untilLeader();
  sim.run(500);
  for (const id of sim.ids) sim.process(id).stalled = true;
  const value = 'x'.repeat(900_000);
  const requests: number[] = [];
  for (let i = 0; i < 12; i++) {
    requests.push(asker.send(leader, putFrame([{ key: `k${i}`, value }], { deadlineMs: 20_000 })));
    sim.run(1);
  }
  sim.run(100);
  for (const id of sim.ids) sim.process(id).stalled = false;
  sim.until(() => requests.every((request) => asker.answers.has(request)), 'all responses');
  for (const request of requests) assert.equal(asker.answers.get(request)?.kind, 'written');
});

// Safety rules 1 and 2 at the multi-Raft layer: votes and append acknowledgements are sent and counted only once they
// are durable.
for (const healthy of ['the leader', 'a follower'] as const) {
  test(`when only ${healthy} has a working disk, no write is acknowledged and no new leader is elected`, async () => {
    await using sim = await Simulation.start({ seed: 93 });
    const asker = new Asker(sim);
    const leader = sim.untilLeader();
    sim.run(500);
    const one = healthy === 'the leader' ? leader : (sim.ids.find((id) => id !== leader) ?? 0);
    for (const id of sim.ids) sim.process(id).stalled = id !== one;
    const { term } = sim.node(leader).service.status();
    const request = asker.send(leader, putFrame([{ key: 'a', value: '1' }], { deadlineMs: 60_000 }));
    sim.run(900); // Less than an election timeout, so the leader has not stepped down.
    assert.equal(asker.answers.has(request), false, sim.describe());
    sim.run(20_000);
    const now = sim.leader();
    assert.ok(now === 0 || sim.node(now).service.status().term === term, 'a leader was elected without a quorum of working disks');
    assert.notEqual(asker.answers.get(request)?.kind, 'written');
    for (const id of sim.ids) sim.process(id).stalled = false;
    assert.equal(codeOf(asker.ask(sim.untilLeader(), putFrame([{ key: 'a', value: '2' }]))), 'written');
  });
}

test('a crashed follower holds back log compaction, and catches up from the log even after the store has flushed', async () => {
  await using sim = await Simulation.start({ seed: 94, options: { storage: { flushLogBytes: 4 * 1024 * 1024 } } });
  const asker = new Asker(sim);
  const leader = sim.untilLeader();
  const absent = sim.ids.find((id) => id !== leader) ?? 0;
  await sim.crash(absent);
  const big = 'x'.repeat(500_000);
  for (let i = 0; i < 120; i++) {
    assert.equal(codeOf(asker.ask(leader, putFrame([{ key: `k${i % 10}`, value: `${i}${big}` }]))), 'written');
    sim.run(20);
  }
  sim.run(3_000);
  assert.equal(sim.node(leader).service.status().firstIndex, 1, 'compacted entries that a follower still needs');
  await sim.start(absent);
  const [a, b] = [sim.node(absent).service, sim.node(leader).service];
  sim.until(() => a.status().appliedIndex === b.status().commitIndex, 'catch-up');
  sim.until(() => b.status().firstIndex > 1, 'the log to be compacted');
});

test('when nodes restart after voting but with empty logs, the first write still gets revision 1', async () => {
  await using sim = await Simulation.start({ seed: 98 });
  const voted = (): boolean => sim.ids.every((id) => sim.process(id).holdings.first.image.durableHard.term > 0);
  for (const id of sim.ids) for (const other of sim.ids) if (id !== other) sim.hub.lossRate = 0.5;
  sim.until(voted, 'votes');
  const blank = sim.ids.filter((id) => sim.process(id).holdings.first.image.log.length === 0);
  for (const id of sim.ids) await sim.crash(id);
  assert.ok(blank.length > 0);
  sim.hub.lossRate = 0;
  for (const id of sim.ids) await sim.start(id);
  const answer = new Asker(sim).ask(sim.untilLeader(), putFrame([{ key: 'a', value: '1' }]));
  assert.equal(answer.kind === 'written' && answer.revision, 1);
});
