// Thrifty replication: followers that the quorum does not need receive entries later. A stalled follower must delay
// writes only briefly.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { DEFAULT_NODE_LIMITS } from '../../ts/host/options.js';
import { Lab } from '../support/simulated/lab.js';

/** Commits one write, and returns its latency in milliseconds. */
function write(lab: Lab, leader: number): number {
  const start = lab.now;
  const proposal = lab.propose(leader);
  assert.ok(proposal !== null);
  lab.until(() => lab.answerTo(proposal) === 'written', 'the response');
  return lab.now - start;
}

async function open(seed: number, spareMs = DEFAULT_NODE_LIMITS.followerDelayMs): Promise<Lab> {
  const lab = await Lab.open({ seed, replicas: 3, options: { limits: { followerDelayMs: spareMs } } });
  lab.one(3);
  lab.run(500);
  return lab;
}

test('with thrifty replication, sequential writes need fewer messages and still reach all replicas', async () => {
  const messagesWith = async (spareMs: number): Promise<number> => {
    await using lab = await open(6101, spareMs);
    const [leader, before] = [lab.leader(), lab.traffic()];
    for (let i = 0; i < 100; i++) write(lab, leader);
    const { messages } = lab.traffic(before);
    lab.run(2 * spareMs + 5);
    for (const id of lab.ids) assert.equal(lab.raft(id).durableIndex, lab.raft(leader).lastIndex);
    return messages;
  };
  const [thrifty, lavish] = [await messagesWith(40), await messagesWith(0)];
  assert.ok(lavish >= 400 && thrifty < 0.65 * lavish, `${thrifty} messages with thrifty replication, ${lavish} without`);
});

for (const place of [1, 2]) {
  test(`when the disk of follower ${place} stalls, at most one write is delayed, by about followerDelayMs`, async () => {
    await using lab = await open(6102, 20);
    const leader = lab.leader();
    for (let i = 0; i < 3; i++) write(lab, leader);
    lab.stopDisk(lab.next(leader, place));
    const late = Array.from({ length: 100 }, () => write(lab, leader)).filter((ms) => ms > 10);
    assert.ok(late.length <= 1 && late.every((ms) => ms <= 30), `${late}`);
  });
}
