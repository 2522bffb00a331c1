// Tests the bounds on messages and bytes from MIT's distributed systems course 6.824, lab 2B. The labs count RPCs and
// these tests count messages, so one RPC equals two messages: a request and a response. A *frame* here is one network
// transmission, such as a handshake or Raft messages.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { COMMAND_HEADER_BYTES, EMPTY_BATCH_BYTES } from '../../../ts/proto/command-batch.js';
import { FRAME_HEADER_BYTES } from '../../../ts/proto/frame.js';
import { encodeRaftFrame, PEER_PREFIX_BYTES, RAFT_MESSAGE_BYTES } from '../../../ts/proto/peer-frames.js';
import { READ_ROUND_BYTES } from '../../../ts/proto/read-round-frames.js';
import { RECORD_HEADER_BYTES } from '../../../ts/storage/index.js';
import { readFrame } from '../../support/simulated/frames.js';
import { type Proposal, RaftHarness } from '../../support/simulated/raft-harness.js';
import { FrameClient } from '../../support/simulated/simulation.js';

const FOLLOWERS = 2;
const MESSAGES_PER_ROUND = 2 * FOLLOWERS; // One request to each follower, and its response.
const HEARTBEAT_MS = 100;
const FRAME_BYTES = encodeRaftFrame([]).length + RAFT_MESSAGE_BYTES; // A frame with one message.
const ROUND_FRAME_BYTES = PEER_PREFIX_BYTES + READ_ROUND_BYTES;
// The overhead of one log entry with one put. 64 bytes allow for the key and padding.
const ENTRY_OVERHEAD_BYTES = RECORD_HEADER_BYTES + EMPTY_BATCH_BYTES + COMMAND_HEADER_BYTES + FRAME_HEADER_BYTES + 64;

/** Returns the maximum number of heartbeats and heartbeat responses in `ms` milliseconds. */
const heartbeatMessages = (ms: number): number => MESSAGES_PER_ROUND * (Math.floor(ms / HEARTBEAT_MS) + 1);

async function openIdleCluster(seed: number): Promise<{ readonly harness: RaftHarness; readonly leader: number }> {
  const harness = await RaftHarness.open({ seed, replicas: 3 });
  const leader = harness.waitForLeader();
  harness.run(500);
  return { harness, leader };
}

function proposeAt(harness: RaftHarness, leader: number, bytes = 0): Proposal {
  const proposal = harness.propose(leader, bytes);
  assert.ok(proposal !== null);
  return proposal;
}

for (const seed of [2601, 2602, 2603]) {
  test(`Count2B: the first election, with handshakes and the leader's initial entries, costs at most 60 messages; seed ${seed}`, async () => {
    await using harness = await RaftHarness.open({ seed, replicas: 3 });
    harness.runUntil(
      // The initial entries are a no-op at index 1 and a configuration at index 2.
      () => harness.ids.some((id) => harness.isLeader(id)) && harness.countApplied(2) === 3,
      'all replicas to commit the initial entries',
    );
    const { messages, frames } = harness.trafficSince();
    // `messages` counts only Raft messages. The bound is on frames, so that it includes the handshakes.
    assert.ok(frames >= messages && frames <= 60, `${frames} frames`);
  });
}

test('Count2B: after the leader of three replicas crashes, the election costs at most 13 messages besides heartbeats', async () => {
  const { harness, leader } = await openIdleCluster(2604);
  await using _ = harness;
  await harness.crash(leader);
  const others = harness.ids.filter((id) => id !== leader);
  const { term } = harness.raft(others[0] ?? 0);
  const before = harness.trafficSince();
  harness.runUntil(() => others.some((id) => harness.isLeader(id)), 'a new leader');
  const electedAt = harness.now;
  harness.run(1_000);
  assert.equal(harness.term(), term + 1, 'the election must take exactly one term');
  const { messages } = harness.trafficSince(before);
  // Six request-response pairs: one for the pre-vote, one for the vote, two for the new leader's initial entries, and
  // two to announce their commits. Both followers detect the crash at once, which adds one pre-vote request. The rest
  // is heartbeats to the remaining follower, and their responses.
  const limit = 6 * 2 + 1 + 2 * (Math.floor((harness.now - electedAt) / HEARTBEAT_MS) + 1);
  assert.ok(messages <= limit, `${messages} messages, at most ${limit}`);
});

test('Count2B: twelve proposals in one turn share one entry, and cost at most 8 messages besides heartbeats', async () => {
  const { harness, leader } = await openIdleCluster(2605);
  await using _ = harness;
  const { lastIndex } = harness.raft(leader);
  const [start, before] = [harness.now, harness.trafficSince()];
  const proposals = Array.from({ length: 12 }, () => proposeAt(harness, leader));
  harness.runUntil(
    () => proposals.every((proposal) => harness.isAppliedOn(proposal, 3)),
    'all replicas to apply the proposals',
  );
  assert.equal(harness.raft(leader).lastIndex, lastIndex + 1);
  const { messages } = harness.trafficSince(before);
  // One round replicates the entry, and one announces its commit.
  assert.ok(messages <= 2 * MESSAGES_PER_ROUND + heartbeatMessages(harness.now - start), `${messages} messages`);
});

test('Count2B: twelve sequential proposals cost at most 84 messages in total, and at most 8 each besides heartbeats', async () => {
  const { harness, leader } = await openIdleCluster(2606);
  await using _ = harness;
  const [start, before] = [harness.now, harness.trafficSince()];
  const proposals = Array.from({ length: 12 }, () => {
    const proposal = proposeAt(harness, leader);
    harness.runUntil(
      () => harness.countApplied(harness.waitForEntryId(proposal)?.index ?? 0) > 0,
      'the proposal to commit',
    );
    return proposal;
  });
  const indexes = proposals.map((proposal) => harness.waitForEntryId(proposal)?.index ?? 0);
  assert.deepEqual(indexes, indexes.map((_, i) => (indexes[0] ?? 0) + i)); // biome-ignore format: one line
  harness.runUntil(
    () => proposals.every((proposal) => harness.isAppliedOn(proposal, 3)),
    'all replicas to apply the proposals',
  );
  const { messages } = harness.trafficSince(before);
  const limit = Math.min(84, 12 * 2 * MESSAGES_PER_ROUND + heartbeatMessages(harness.now - start));
  assert.ok(messages <= limit, `${messages} messages, at most ${limit}`);
});

test('Count2B: an idle second costs exactly 40 messages, all heartbeats and their responses', async () => {
  const { harness } = await openIdleCluster(2607);
  await using _ = harness;
  const before = harness.trafficSince();
  harness.run(1_000);
  const { messages, bytes } = harness.trafficSince(before);
  assert.equal(messages, 10 * MESSAGES_PER_ROUND);
  assert.equal(bytes, messages * FRAME_BYTES);
});

test('Count2B: fifty reads in one turn share one ReadIndex round of at most 4 messages, and append no entry', async () => {
  const { harness, leader } = await openIdleCluster(2608);
  await using _ = harness;
  const { lastIndex } = harness.raft(leader);
  const client = new FrameClient(harness.sim);
  const [start, before] = [harness.now, harness.trafficSince()];
  const requests = Array.from({ length: 50 }, () => client.send(leader, readFrame(['a'])));
  harness.runUntil(() => requests.every((request) => client.responses.get(request)?.kind === 'values'), 'the values');
  const { messages, bytes } = harness.trafficSince(before);
  assert.ok(messages <= heartbeatMessages(harness.now - start), `${messages} messages`);
  const roundBytes = bytes - messages * FRAME_BYTES;
  assert.ok(roundBytes > 0 && roundBytes <= MESSAGES_PER_ROUND * ROUND_FRAME_BYTES, `${roundBytes} bytes`);
  assert.equal(harness.raft(leader).lastIndex, lastIndex);
});

test('RPCBytes2B: each 5,000-byte value is sent once per follower, with under 260 bytes of overhead and 144 per message', async () => {
  const { harness } = await openIdleCluster(2609);
  await using _ = harness;
  const firstIndex = harness.commitOne(3, { retry: false });
  const [start, before] = [harness.now, harness.trafficSince()];
  for (let i = 0; i < 10; i++) assert.equal(harness.commitOne(3, { retry: false, bytes: 5_000 }), firstIndex + 1 + i);
  const { messages, bytes } = harness.trafficSince(before);
  assert.ok(messages <= 10 * 2 * MESSAGES_PER_ROUND + heartbeatMessages(harness.now - start), `${messages} messages`);
  // Each copy of an entry adds under 260 bytes to its value, and each message adds 144 bytes.
  const limit = FOLLOWERS * 10 * (5_000 + ENTRY_OVERHEAD_BYTES) + messages * FRAME_BYTES;
  // The ten values total 50,000 bytes, so the limit is too low for a third copy of them.
  assert.ok(bytes <= limit && limit < 3 * 50_000, `${bytes} bytes, at most ${limit}`);
  assert.ok(ENTRY_OVERHEAD_BYTES < 260 && FRAME_BYTES === 144);
  harness.verify();
});
