// Thrifty replication: the leader sends entries at once only to the followers that it needs for a quorum, and to the
// others up to `followerDelayMs` later. A delay of 0 turns this off. A stalled follower must delay writes only briefly.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { DEFAULT_NODE_LIMITS } from '../../ts/multiraft/options.js';
import { RaftHarness } from '../support/simulated/raft-harness.js';

/** Commits one write, and returns its latency in milliseconds. */
function write(lab: RaftHarness, leader: number): number {
  const start = lab.now;
  const proposal = lab.propose(leader);
  assert.ok(proposal !== null);
  lab.runUntil(() => lab.outcomeOf(proposal) === 'written', 'the response');
  return lab.now - start;
}

async function open(seed: number, followerDelayMs = DEFAULT_NODE_LIMITS.followerDelayMs): Promise<RaftHarness> {
  const lab = await RaftHarness.open({ seed, replicas: 3, options: { limits: { followerDelayMs } } });
  lab.commitOne(3);
  lab.run(500);
  return lab;
}

test('with thrifty replication, sequential writes need fewer messages and still reach all replicas', async () => {
  const messagesWith = async (followerDelayMs: number): Promise<number> => {
    await using lab = await open(6101, followerDelayMs);
    const [leader, before] = [lab.waitForLeader(), lab.trafficSince()];
    for (let i = 0; i < 100; i++) write(lab, leader);
    const { messages } = lab.trafficSince(before);
    lab.run(2 * followerDelayMs + 5);
    for (const id of lab.ids) assert.equal(lab.raft(id).durableIndex, lab.raft(leader).lastIndex);
    return messages;
  };
  const [thrifty, eager] = [await messagesWith(40), await messagesWith(0)];
  assert.ok(eager >= 400 && thrifty < 0.65 * eager, `${thrifty} messages with thrifty replication, ${eager} without`);
});

for (const followerOffset of [1, 2]) {
  test(`when the disk of follower ${followerOffset} stalls, at most one write is delayed, by about followerDelayMs`, async () => {
    await using lab = await open(6102, 20);
    const leader = lab.waitForLeader();
    for (let i = 0; i < 3; i++) write(lab, leader);
    lab.stallDisk(lab.nextId(leader, followerOffset));
    const slowWrites = Array.from({ length: 100 }, () => write(lab, leader)).filter((ms) => ms > 10);
    assert.ok(slowWrites.length <= 1 && slowWrites.every((ms) => ms <= 30), `${slowWrites}`);
  });
}
