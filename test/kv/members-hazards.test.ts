// Regression tests for membership changes that race with other events. Each case once lost a committed entry or made a
// cluster permanently unavailable.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { toBuildInfo } from '../../ts/base/feature-level.js';
import { BUILD } from '../../ts/base/version.js';
import type { RaftNode } from '../../ts/raft/raft-node.js';
import { parseRot } from '../simulation/disk.js';
import { goldenFile } from '../support/golden.js';
import { assertMentions, maskNumbers } from '../support/messages.js';
import { codeOf, membersFrame, putFrame } from '../support/simulated/frames.js';
import { change, join } from '../support/simulated/members.js';
import { Asker, Simulation } from '../support/simulated/simulation.js';

const assertGolden = goldenFile(import.meta.url);

const MiB = 1024 * 1024;
const SMALL = {
  limits: { maxLogBytes: 4 * MiB, trailingLogBytes: MiB },
  storage: { segmentBytes: 16 * MiB, flushLogBytes: 4 * MiB },
};
const BIG = 'x'.repeat(400_000);

function raft(sim: Simulation, id: number): RaftNode {
  const node = sim.process(id).raft;
  assert.ok(node, `node ${id} is down`);
  return node;
}

function write(sim: Simulation, asker: Asker, leader: number): void {
  const answer = asker.ask(leader, putFrame([{ key: 'k', value: BIG }], { deadlineMs: 20_000 }));
  assert.equal(codeOf(answer), 'written');
  sim.run(20);
}

/** Writes until the first index of the leader's log is at least `index`. */
function cutLog(sim: Simulation, asker: Asker, leader: number, index: number): void {
  while (sim.node(leader).service.status().firstIndex < index) write(sim, asker, leader);
}

function handOver(sim: Simulation, from: number): void {
  raft(sim, from).transferLeadership();
  sim.process(from).host?.requestTurn();
}

async function compact(sim: Simulation, id: number): Promise<void> {
  let isDone = false;
  const made = sim.process(id).host?.compact();
  void made?.finally(() => {
    isDone = true;
  });
  while (!isDone) {
    sim.run(1);
    await new Promise((resolve) => setImmediate(resolve));
  }
}

function others(sim: Simulation, id: number): [number, number] {
  const [one = 0, two = 0] = sim.ids.filter((other) => other !== id);
  return [one, two];
}

test('a snapshot taken while the leader replays its log does not restore removed members', async () => {
  await using sim = await Simulation.start({ seed: 531, options: SMALL });
  const asker = new Asker(sim);
  const leader = sim.untilLeader();
  sim.run(500);
  const [replaced, away] = others(sim, leader);
  const newcomer = await join(sim, asker);
  sim.run(1_000);
  await sim.crash(replaced);
  sim.run(100);
  // `lagging` acknowledges the change, and crashes before it learns that the change is committed.
  asker.send(leader, membersFrame({ type: 'replace', id: replaced, by: newcomer }, 5_000));
  const joint = raft(sim, leader).lastIndex + 1;
  while (raft(sim, leader).commit < joint) sim.run(0.02);
  await sim.crash(away);
  sim.run(1_000);
  cutLog(sim, asker, leader, 25);
  for (let i = 0; i < 6; i++) write(sim, asker, leader);
  change(sim, asker, { type: 'voters', count: 5 });
  sim.run(100);
  await sim.crash(leader);
  await sim.crash(newcomer);
  await sim.start(leader);
  await sim.start(newcomer);
  const applied = sim.node(leader).service.status().appliedIndex;
  while (sim.node(leader).service.status().appliedIndex <= applied) sim.run(0.1);
  await compact(sim, leader);
  while (sim.untilLeader() !== leader) {
    handOver(sim, sim.leader());
    sim.run(300);
  }
  await sim.start(away);
  sim.until(() => sim.node(away).metrics().snapshotsInstalled > 0, 'a snapshot to be installed', 60_000);
  sim.hub.partition([away, replaced], [leader, newcomer]);
  await sim.start(replaced);
  sim.run(8_000);
  assert.equal(sim.leader([away, replaced]), 0);
  assert.notEqual(sim.leader([leader, newcomer]), 0);
});

test('a node that joins after log compaction receives a snapshot whose configuration includes it', async () => {
  await using sim = await Simulation.start({ seed: 532, ids: [1], options: SMALL });
  const asker = new Asker(sim);
  sim.untilLeader();
  const first = await join(sim, asker);
  sim.run(1_000);
  change(sim, asker, { type: 'remove', id: first });
  cutLog(sim, asker, 1, 8);
  await compact(sim, 1);
  const joined = [await join(sim, asker), await join(sim, asker)];
  const hasAll = (id: number) => sim.node(id).service.status().appliedIndex === raft(sim, sim.untilLeader()).commit;
  const vote = () => raft(sim, sim.untilLeader()).conf.voters.length === 3;
  sim.until(() => joined.every(hasAll) && vote(), 'both new nodes to catch up and become voters', 60_000);
});

test('a node that was down during a join votes for the new node and accepts its entries', async () => {
  await using sim = await Simulation.start({ seed: 533 });
  const asker = new Asker(sim);
  const leader = sim.untilLeader();
  sim.run(500);
  const [replaced, away] = others(sim, leader);
  await sim.crash(away);
  const newcomer = await join(sim, asker);
  sim.run(1_000);
  change(sim, asker, { type: 'replace', id: replaced, by: newcomer });
  await sim.crash(replaced);
  await sim.crash(leader);
  await sim.start(away);
  assert.equal(sim.untilLeader([away, newcomer]), newcomer);
  write(sim, asker, newcomer);
  sim.until(() => sim.node(away).service.status().lastIndex === raft(sim, newcomer).lastIndex, 'the restarted node to catch up');
});

test('a new leader does not make a membership change whose quorum needs a member that has not responded', async () => {
  await using sim = await Simulation.start({ seed: 534 });
  const asker = new Asker(sim);
  const leader = sim.untilLeader();
  sim.run(500);
  const [dead, alive] = others(sim, leader);
  await sim.crash(dead);
  sim.run(5_000);
  handOver(sim, leader);
  sim.until(() => sim.leader() === alive, 'the live follower to become leader');
  assert.equal(codeOf(asker.ask(alive, membersFrame({ type: 'remove', id: leader }, 3_000))), 'ERAFT_TIMEOUT');
  write(sim, asker, sim.untilLeader());
});

test('a membership change that cannot start does not block a later change', async () => {
  await using sim = await Simulation.start({ seed: 535 });
  const asker = new Asker(sim);
  const leader = sim.untilLeader();
  sim.run(500);
  const [alive, dead] = others(sim, leader);
  await sim.crash(dead);
  sim.run(5_000);
  asker.send(leader, membersFrame({ type: 'remove', id: alive }, 60_000));
  sim.run(1_000);
  assert.equal(codeOf(asker.ask(leader, membersFrame({ type: 'remove', id: dead }, 3_000))), 'members');
});

test('a join request with an invalid address is rejected', async () => {
  await using sim = await Simulation.start({ seed: 536, ids: [1] });
  const asker = new Asker(sim);
  const uid = '0123456789abcdef';
  for (const address of ['abc', 'host:0', 'host:x', ':1', 'a b:1']) {
    const answer = asker.ask(sim.untilLeader(), membersFrame({ type: 'join', uid, address, ...toBuildInfo(BUILD) }, 3_000));
    assert.equal(codeOf(answer), 'ERAFT_BAD_REQUEST', address);
  }
});

test('the original node of a store that grew into a cluster does not bootstrap again after its disk is wiped', async () => {
  await using sim = await Simulation.start({ seed: 537, ids: [1] });
  const asker = new Asker(sim);
  sim.untilLeader();
  const joined = [await join(sim, asker), await join(sim, asker)];
  sim.until(() => raft(sim, sim.untilLeader()).conf.voters.length === 3, 'all nodes to become voters');
  sim.run(1_000);
  await sim.crash(1);
  sim.untilLeader(joined);
  sim.wipe(1);
  await sim.start(1);
  sim.run(20_000);
  assert.equal(sim.leader([1]), 0);
  assertGolden('status of an emptied first replica', maskNumbers(sim.node(1).service.status().problem ?? ''));
});

test('a removed follower or learner reports the role "removed"', async () => {
  await using sim = await Simulation.start({ seed: 538 });
  const asker = new Asker(sim);
  const leader = sim.untilLeader();
  sim.run(500);
  const learner = await join(sim, asker);
  sim.run(1_000);
  for (const id of [learner, others(sim, leader)[0]]) {
    change(sim, asker, { type: 'remove', id });
    const status = () => sim.node(id).service.status();
    sim.until(() => status().role === 'removed', `node ${id} to learn of its removal`, 30_000);
    assertMentions(status().problem, id);
  }
});

test('a removed leader redirects its clients to the new leader', async () => {
  await using sim = await Simulation.start({ seed: 539 });
  const asker = new Asker(sim);
  const leader = sim.untilLeader();
  sim.run(500);
  change(sim, asker, { type: 'remove', id: leader });
  const next = sim.untilLeader(others(sim, leader));
  sim.run(10);
  const { id, removed } = sim.node(leader).service.leader;
  assert.deepEqual([id, removed], [next, true]);
});

test('a removed node redirects clients to each current member in rotation, and not to a removed former transferee', async () => {
  await using sim = await Simulation.start({ seed: 540 });
  const asker = new Asker(sim);
  const leader = sim.untilLeader();
  sim.run(500);
  handOver(sim, leader);
  sim.until(() => ![0, leader].includes(sim.leader()), 'a new leader');
  const heir = sim.leader();
  change(sim, asker, { type: 'lead', id: leader });
  change(sim, asker, { type: 'remove', id: heir });
  await sim.crash(heir);
  const newcomer = await join(sim, asker);
  sim.until(() => raft(sim, sim.untilLeader()).conf.voters.includes(newcomer), 'the new node to become a voter');
  change(sim, asker, { type: 'lead', id: leader });
  change(sim, asker, { type: 'remove', id: leader });
  const told = new Set<number>();
  for (let i = 0; i < 30; i++) {
    sim.run(100);
    told.add(sim.node(leader).service.leader.id);
  }
  const members = raft(sim, sim.untilLeader(sim.ids.filter((id) => id !== leader && id !== heir))).conf.voters;
  assert.deepEqual([...told].sort(), [...members].sort());
});

test('when the leader crashes, a removed node redirects its clients to the new leader', async () => {
  await using sim = await Simulation.start({ seed: 541, ids: [1, 2, 3, 4, 5] });
  const asker = new Asker(sim);
  const leader = sim.untilLeader();
  sim.run(500);
  const [removed, ...rest] = sim.ids.filter((id) => id !== leader);
  change(sim, asker, { type: 'remove', id: removed ?? 0 });
  await sim.crash(leader);
  const next = sim.untilLeader(rest);
  sim.until(() => sim.node(removed ?? 0).service.leader.id === next, 'the removed node to redirect to the new leader', 10_000);
});

test('a repaired replica has the current configuration, even if its configuration entries were lost', async () => {
  await using sim = await Simulation.start({ seed: 801 });
  const asker = new Asker(sim);
  sim.untilLeader();
  sim.run(500);
  const put = (): void => {
    for (let i = 0; i < 20; i++) {
      assert.equal(codeOf(asker.ask(sim.untilLeader(), putFrame([{ key: 'k', value: `${i}` }]))), 'written');
      sim.run(5);
    }
  };
  put();
  for (let i = 0; i < 2; i++) await join(sim, asker);
  change(sim, asker, { type: 'voters', count: 5 });
  sim.until(() => raft(sim, sim.untilLeader()).conf.voters.length === 5, 'five voters');
  sim.run(1_000);
  put();
  const leader = sim.untilLeader();
  const damaged = sim.process([1, 2, 3].find((id) => id !== leader) ?? 0);
  await damaged.stop();
  // Corrupt a frame before the configuration entries. The log is then truncated there, and resumes after the store's
  // applied index.
  for (let seed = 1; ; seed++) {
    damaged.copyFolder();
    const frame = parseRot(damaged.rot(seed))?.frame ?? 0;
    if (frame >= 2 && frame <= 9) break;
    damaged.putBack();
  }
  await damaged.start();
  sim.until(() => damaged.host?.isRepairingLog === false, 'log repair to finish', 30_000);
  assert.deepEqual(raft(sim, damaged.id).conf.voters, [1, 2, 3, 4, 5]);
  assert.deepEqual(damaged.host?.membership.ids, [1, 2, 3, 4, 5]);
});
