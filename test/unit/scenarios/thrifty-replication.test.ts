// Thrifty replication: the leader sends entries immediately only to the followers that it needs for a quorum, and to
// the others up to `followerDelayMs` later. A delay of 0 turns this off. A stalled follower must delay writes only
// briefly.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { DEFAULT_NODE_LIMITS } from '../../../ts/multiraft/options.js';
import { RaftHarness } from '../../support/simulated/raft-harness.js';

/** Commits one write, and returns its latency in milliseconds. */
function write(harness: RaftHarness, leader: number): number {
  const start = harness.now;
  const proposal = harness.propose(leader);
  assert.ok(proposal !== null);
  harness.runUntil(() => harness.outcomeOf(proposal) === 'written', 'the response');
  return harness.now - start;
}

/** Starts three replicas, waits until all have applied one write, and lets them idle for 500 ms. */
async function open(seed: number, followerDelayMs = DEFAULT_NODE_LIMITS.followerDelayMs): Promise<RaftHarness> {
  const harness = await RaftHarness.open({ seed, replicas: 3, options: { limits: { followerDelayMs } } });
  harness.commitOne(3);
  harness.run(500);
  return harness;
}

test('with thrifty replication, sequential writes need fewer messages and still reach all replicas', async () => {
  const countMessagesWithDelay = async (followerDelayMs: number): Promise<number> => {
    await using harness = await open(6101, followerDelayMs);
    // Without an argument, `trafficSince` returns the totals since the start.
    const [leader, trafficBefore] = [harness.waitForLeader(), harness.trafficSince()];
    for (let i = 0; i < 100; i++) write(harness, leader);
    const { messages } = harness.trafficSince(trafficBefore);
    harness.run(2 * followerDelayMs + 5);
    for (const id of harness.ids) assert.equal(harness.raft(id).durableIndex, harness.raft(leader).lastIndex);
    return messages;
  };
  const [thrifty, eager] = [await countMessagesWithDelay(40), await countMessagesWithDelay(0)];
  // Without thrifty replication, each of the 100 writes costs an append and a response for each of the two followers.
  assert.ok(eager >= 400 && thrifty < 0.65 * eager, `${thrifty} messages with thrifty replication, ${eager} without`);
});

// Stalls each follower in turn, since only one of them receives entries immediately. The offset counts node ids from
// the leader's.
for (const followerOffset of [1, 2]) {
  test(`when the disk of follower ${followerOffset} stalls, at most one write is delayed, by about followerDelayMs`, async () => {
    await using harness = await open(6102, 20);
    const leader = harness.waitForLeader();
    for (let i = 0; i < 3; i++) write(harness, leader);
    harness.stallDisk(harness.nextId(leader, followerOffset));
    const slowWrites = Array.from({ length: 100 }, () => write(harness, leader)).filter((ms) => ms > 10);
    assert.ok(slowWrites.length <= 1 && slowWrites.every((ms) => ms <= 30), `${slowWrites}`);
  });
}
