// Log compaction and snapshots on whole nodes: the production Raft core, multi-Raft layer, service and storage engine,
// in virtual time.
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import type { KvNodeOptions } from '../../ts/kv/replica.js';
import { codeOf, deleteFrame, putFrame, readFrame } from '../support/simulated/frames.js';
import { Asker, Simulation } from '../support/simulated/simulation.js';

const MiB = 1024 * 1024;
const BIG = 'x'.repeat(400_000);

/** Small log limits, so that a follower that is down only briefly needs a snapshot. */
const SMALL: Partial<KvNodeOptions> = {
  limits: { maxLogBytes: 4 * MiB, trailingLogBytes: 1 * MiB },
  storage: { segmentBytes: 16 * MiB, flushLogBytes: 4 * MiB },
};

const write = (asker: Asker, to: number, key: string, value: string): void =>
  assert.equal(codeOf(asker.ask(to, putFrame([{ key, value }], { deadlineMs: 20_000 }))), 'written');

const status = (sim: Simulation, id: number) => sim.node(id).service.status();

function values(asker: Asker, from: number, keys: string[], stale = false): (string | undefined)[] {
  const answer = asker.ask(from, readFrame(keys, { stale }));
  assert.equal(answer.kind, 'values', JSON.stringify(answer).slice(0, 300));
  return answer.kind === 'values' ? answer.values.map((v) => v?.slice(0, 8)) : [];
}

/** Writes until the leader has compacted its log past `index`. Returns the number of the last write. */
function outrun(sim: Simulation, asker: Asker, leader: number, beyond: number): number {
  for (let i = 0; i < 500; i++) {
    write(asker, leader, `k${i % 7}`, `${i}-${BIG}`);
    sim.run(20);
    if (status(sim, leader).firstIndex > beyond) return i;
  }
  assert.fail(`the log was never compacted\n${sim.describe()}`);
}

const caughtUp = (sim: Simulation, id: number, leader: number): void =>
  sim.until(() => status(sim, id).appliedIndex === status(sim, leader).commitIndex, `node ${id} to catch up`, 60_000);

describe('a follower that was down while the log was compacted', () => {
  test('catches up from a snapshot and the log, and drops the keys that were deleted while it was down', async () => {
    await using sim = await Simulation.start({ seed: 201, options: SMALL });
    const asker = new Asker(sim);
    const leader = sim.untilLeader();
    write(asker, leader, 'deleted', 'soon');
    write(asker, leader, 'kept', 'all along');
    sim.run(500);
    const away = sim.ids.find((id) => id !== leader) ?? 0;
    await sim.crash(away);
    assert.equal(codeOf(asker.ask(leader, deleteFrame('deleted'))), 'written');
    const last = outrun(sim, asker, leader, status(sim, leader).commitIndex);
    await sim.start(away);
    caughtUp(sim, away, leader);
    assert.equal(sim.node(away).metrics().snapshotsInstalled, 1, sim.describe());
    assert.deepEqual(values(asker, away, ['deleted', 'kept', `k${last % 7}`], true), [
      undefined,
      'all alon',
      `${last}-xxxxxx`.slice(0, 8),
    ]);
    write(asker, leader, 'after', 'wards');
    caughtUp(sim, away, leader);
    await sim.crash(away);
    await sim.start(away);
    caughtUp(sim, away, leader);
    assert.deepEqual(values(asker, away, ['deleted', 'kept', 'after'], true), [undefined, 'all alon', 'wards']);
    // The installed state must also be correct after a leader change.
    await sim.crash(leader);
    sim.untilLeader(sim.ids.filter((id) => id !== leader));
    assert.deepEqual(values(asker, away, ['deleted', 'after']), [undefined, 'wards']);
  });

  for (const who of ['receiver', 'sender'] as const) {
    test(`resumes the snapshot transfer where it stopped when the ${who} restarts`, async () => {
      const limits = { ...SMALL.limits, snapshotBytesPerSecondMax: 8 * MiB };
      await using sim = await Simulation.start({ seed: 202, options: { ...SMALL, limits } });
      const asker = new Asker(sim);
      const leader = sim.untilLeader();
      sim.run(500);
      const away = sim.ids.find((id) => id !== leader) ?? 0;
      await sim.crash(away);
      outrun(sim, asker, leader, status(sim, leader).commitIndex);
      for (let i = 0; i < 20; i++) write(asker, leader, `random${i}`, noise(sim));
      sim.run(1_000);
      await sim.start(away);
      sim.until(() => sim.node(away).metrics().snapshotReceivedBytes > 4 * MiB, 'part of the snapshot to arrive');
      const victim = who === 'receiver' ? away : leader;
      const { snapshotReceivedBytes } = sim.node(away).metrics();
      await sim.process(victim).stop();
      await sim.start(victim);
      // Pause the third node so that the same leader is elected: only it has this snapshot.
      for (const id of sim.ids) if (id !== leader && id !== away) sim.process(id).clock?.pause();
      sim.until(() => status(sim, leader).role === 'leader', 'the same node to be elected again', 60_000);
      for (const id of sim.ids) sim.process(id).clock?.resume();
      caughtUp(sim, away, sim.untilLeader());
      const { snapshotReceivedBytes: rest, snapshotsInstalled } = sim.node(away).metrics();
      const whole = status(sim, leader).snapshotBytes;
      assert.equal(snapshotsInstalled, 1);
      const all = who === 'receiver' ? snapshotReceivedBytes + rest : rest;
      assert.ok(all < whole + 2.5 * MiB, `received ${all} bytes for a snapshot of ${whole} bytes`);
    });
  }

  for (const seed of [211, 212]) {
    test(`catches up although sender and receiver crash at random times; seed ${seed}`, async () => {
      const limits = { ...SMALL.limits, snapshotBytesPerSecondMax: 8 * MiB };
      await using sim = await Simulation.start({ seed, options: { ...SMALL, limits } });
      const asker = new Asker(sim);
      let leader = sim.untilLeader();
      write(asker, leader, 'first', 'write');
      sim.run(500);
      const away = sim.ids.find((id) => id !== leader) ?? 0;
      await sim.crash(away);
      outrun(sim, asker, leader, status(sim, leader).commitIndex);
      await sim.start(away);
      for (let i = 0; i < 6; i++) {
        sim.run(20 + 400 * sim.random());
        const victim = sim.random() < 0.7 ? away : sim.leader() || away;
        await sim.crash(victim);
        sim.run(200 * sim.random());
        await sim.start(victim);
      }
      leader = sim.untilLeader();
      write(asker, leader, 'last', `${seed}`);
      caughtUp(sim, away, leader);
      assert.deepEqual(values(asker, away, ['first', 'last'], true), ['write', `${seed}`]);
    });
  }
});

test('while a follower installs a snapshot, it serves stale reads from the old state and forwards other requests', async () => {
  await using sim = await Simulation.start({ seed: 221, options: SMALL });
  const asker = new Asker(sim);
  const leader = sim.untilLeader();
  write(asker, leader, 'kept', 'all along');
  sim.run(500);
  write(asker, leader, 'another', 'with which the commit of the first becomes durable');
  sim.run(500);
  const away = sim.ids.find((id) => id !== leader) ?? 0;
  await sim.crash(away);
  outrun(sim, asker, leader, status(sim, leader).commitIndex);
  write(asker, leader, 'kept', 'since then');
  await sim.start(away);
  sim.until(() => status(sim, away).installing, 'the installation to begin', 30_000);
  sim.process(away).stalled = true;
  assert.deepEqual(values(asker, away, ['kept'], true), ['all alon']);
  assert.deepEqual(values(asker, away, ['kept']), ['since th'], 'the leader must serve the linearizable read');
  write(asker, away, 'through', 'the leader');
  sim.process(away).stalled = false;
  caughtUp(sim, away, leader);
  assert.equal(status(sim, away).installing, false);
  assert.deepEqual(values(asker, away, ['kept', 'through'], true), ['since th', 'the lead']);
});

test('while a follower stays down, the log size on the leader stays bounded by maxLogBytes', async () => {
  const limits = { maxLogBytes: 16 * MiB, trailingLogBytes: 2 * MiB };
  await using sim = await Simulation.start({ seed: 231, options: { ...SMALL, limits } });
  const asker = new Asker(sim);
  const leader = sim.untilLeader();
  const away = sim.ids.find((id) => id !== leader) ?? 0;
  await sim.crash(away);
  let most = 0;
  for (let i = 0; i < 250; i++) {
    write(asker, leader, `k${i % 7}`, `${i}-${BIG}`);
    sim.run(20);
    most = Math.max(most, sim.node(leader).metrics().logBytes);
  }
  assert.ok(status(sim, leader).firstIndex > 150, sim.describe());
  // The WAL is deleted in whole segments, and one more segment is preallocated.
  assert.ok(most <= 2 * limits.maxLogBytes + 2 * 16 * MiB, `${most / MiB} MiB of log`);
  await sim.start(away);
  caughtUp(sim, away, leader);
});

test('with maxLogBytes: -1, the leader keeps its log for a crashed follower, which needs no snapshot', async () => {
  const limits = { maxLogBytes: -1, trailingLogBytes: 1 * MiB };
  await using sim = await Simulation.start({ seed: 232, options: { ...SMALL, limits } });
  const asker = new Asker(sim);
  const leader = sim.untilLeader();
  const away = sim.ids.find((id) => id !== leader) ?? 0;
  await sim.crash(away);
  for (let i = 0; i < 120; i++) {
    write(asker, leader, `k${i % 7}`, `${i}-${BIG}`);
    sim.run(20);
  }
  assert.equal(status(sim, leader).firstIndex, 1);
  await sim.start(away);
  caughtUp(sim, away, leader);
  assert.equal(sim.node(away).metrics().snapshotsInstalled, 0);
});

function noise(sim: Simulation): string {
  let text = '';
  while (text.length < 400_000) text += String.fromCharCode(33 + Math.floor(sim.random() * 94));
  return text;
}

test('after a crash, the commit index is restored from a snapshot that is ahead of the persisted commit index', async () => {
  await using sim = await Simulation.start({ seed: 215 });
  const asker = new Asker(sim);
  const leader = sim.untilLeader();
  for (let i = 0; i < 5; i++) write(asker, leader, 'key', `${i}`);
  caughtUp(sim, leader, leader);
  let made = 0;
  sim.process(leader).host?.snapshots.create((_, info) => {
    made = info?.index ?? 0;
  });
  sim.until(() => made > 0, 'a snapshot');
  assert.equal(made, status(sim, leader).commitIndex);
  for (const id of sim.ids) await sim.crash(id);
  await sim.start(leader);
  assert.equal(status(sim, leader).commitIndex, made, 'the commit index must come from the snapshot, because no peer is running');
});
