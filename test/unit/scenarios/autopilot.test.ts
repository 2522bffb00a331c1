// The membership changes that the meta group's leader makes by itself.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { NodeLimits } from '../../../ts/multiraft/options.js';
import { confStateOf } from '../../../ts/proto/group-conf.js';
import { errorCodeOrKind, membersFrame, putFrame } from '../../support/simulated/frames.js';
import { changeMembership, joinNode } from '../../support/simulated/membership.js';
import { FrameClient, Simulation, type SimulationOptions } from '../../support/simulated/simulation.js';

const REPLACE_AFTER_MS = 2_000;
const DELAY_MS = 1_000;
/** Long enough for any automatic change that is due. */
const SETTLE_MS = REPLACE_AFTER_MS + DELAY_MS;

/** Starts the voters 1 to 3, led by node 1, and then the learners. */
async function start(learners: number, labelsOf?: SimulationOptions['labelsOf'], limits?: Partial<NodeLimits>) {
  const options = { limits: { replaceAfterMs: REPLACE_AFTER_MS, autopilotDelayMs: DELAY_MS, ...limits } };
  const sim = await Simulation.start({ seed: 601, options, labelsOf });
  changeMembership(sim, new FrameClient(sim), { type: 'lead', id: 1 });
  for (let i = 0; i < learners; i++) await joinNode(sim, new FrameClient(sim));
  return sim;
}

/** Describes the leader's committed members, for example as `1,2,3 + 4` for three voters and one learner. */
function membersOf(sim: Simulation): string {
  const conf = sim.node(sim.waitForLeader()).multiRaft?.membership.conf;
  assert.ok(conf);
  const { voters, outgoing, learners } = confStateOf(conf);
  return outgoing.length > 0 ? 'changing' : `${voters} + ${learners}`;
}

function awaitMembers(sim: Simulation, expected: string): void {
  sim.runUntil(() => membersOf(sim) === expected, `the members ${expected}`);
}

function assertWritable(sim: Simulation): void {
  const response = new FrameClient(sim).call(sim.waitForLeader(), putFrame([{ key: 'k', value: 'v' }]));
  assert.equal(errorCodeOrKind(response), 'written');
}

test('a learner takes over the vote of a lost voter, which returns as a learner', async () => {
  await using sim = await start(2);
  await sim.crash(3);
  sim.run(REPLACE_AFTER_MS - 100);
  assert.equal(membersOf(sim), '1,2,3 + 4,5');
  awaitMembers(sim, '1,2,4 + 3,5');
  await sim.crash(1);
  assertWritable(sim);
  awaitMembers(sim, '2,4,5 + 1,3');
  await sim.start(3);
  sim.runUntil(() => sim.node(3).raft?.conf.voters.join() === '2,4,5', 'node 3 to catch up');
  assert.equal(sim.node(3).multiRaft?.cluster.membershipState, 'member');
});

test('votes are spread over zones, so that the loss of the zone with two initial voters leaves a quorum', async () => {
  await using sim = await start(2, (id) => ({ zone: 'aabbc'.charAt(id - 1) }));
  awaitMembers(sim, '1,3,5 + 2,4');
  for (const id of [1, 2]) await sim.crash(id);
  assertWritable(sim);
});

test('a running node can be replaced by the node to which its vote has already moved', async () => {
  await using sim = await start(1, (id) => ({ zone: 'aabc'.charAt(id - 1) }));
  awaitMembers(sim, '1,3,4 + 2');
  changeMembership(sim, new FrameClient(sim), { type: 'replace', id: 2, by: 4 });
  assert.equal(membersOf(sim), '1,3,4 + ');
});

test('a learner that keeps restarting gets no vote until it has been healthy for autopilotDelayMs', async () => {
  await using sim = await start(1, undefined, { autopilotDelayMs: 2_000, replaceAfterMs: 1_000 });
  await sim.crash(3);
  for (let i = 0; i < 3; i++) {
    sim.run(1_200);
    await sim.crash(4);
    sim.run(300);
    await sim.start(4);
  }
  assert.equal(membersOf(sim), '1,2,3 + 4');
  awaitMembers(sim, '1,2,4 + 3');
});

test('a learner with the label vote=never is not promoted for any reason', async () => {
  await using sim = await start(1, (id) => (id === 4 ? { vote: 'never' } : {}));
  const client = new FrameClient(sim);
  await sim.crash(3);
  sim.run(SETTLE_MS);
  assert.equal(errorCodeOrKind(client.call(1, membersFrame({ type: 'replace', id: 3, by: 4 }))), 'ERAFT_BAD_REQUEST');
  changeMembership(sim, client, { type: 'remove', id: 3 });
  sim.run(500);
  assert.equal(membersOf(sim), '1,2 + 4');
});

test('a leader with the label vote=never gives up its vote and its leadership', async () => {
  await using sim = await start(1, (id) => (id === 1 ? { vote: 'never' } : {}));
  awaitMembers(sim, '2,3,4 + 1');
  sim.runUntil(() => sim.leader() > 1, 'another leader');
  assertWritable(sim);
});

test('an absent learner is removed only if it never caught up, also under a later leader', async () => {
  await using sim = await start(1);
  // The leader has been running for longer than `replaceAfterMs` when node 5 joins.
  sim.run(SETTLE_MS);
  await sim.crash(4);
  await sim.crash(await joinNode(sim, new FrameClient(sim)));
  changeMembership(sim, new FrameClient(sim), { type: 'lead', id: 2 });
  sim.run(REPLACE_AFTER_MS / 2);
  assert.equal(membersOf(sim), '1,2,3 + 4,5');
  awaitMembers(sim, '1,2,3 + 4');
  sim.run(SETTLE_MS);
  assert.equal(membersOf(sim), '1,2,3 + 4');
});
