// A leader proposes nothing for a change that is already in effect. Its view of that must not be out of date.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { stampRequest } from '../../../ts/proto/command-batch.js';
import { FRAME } from '../../../ts/proto/frame.js';
import { encodePlacementRequest, type PlacementRequest } from '../../../ts/proto/placement.js';
import { errorCodeOrKind, membersFrame, putFrame } from '../../support/simulated/frames.js';
import { changeMembership } from '../../support/simulated/membership.js';
import { ShardedHarness } from '../../support/simulated/sharded-harness.js';
import { FrameClient, Simulation } from '../../support/simulated/simulation.js';

function placementFrame(request: PlacementRequest): Buffer {
  const frame = Buffer.from(encodePlacementRequest(request));
  stampRequest(frame, FRAME.placement, /* requestId */ 1, /* deadlineMs */ 5_000);
  return frame;
}

const CHANGES: Record<string, () => Buffer> = {
  'the number of voters': () => membersFrame({ type: 'voters', count: 5 }),
  'the cancellation of a removal': () => membersFrame({ type: 'cancelRemoval', id: 2 }),
  'the duration of read leases': () => membersFrame({ type: 'readLease', ms: 0 }),
  'the number of replicas': () => placementFrame({ type: 'replicas', count: 3 }),
  'the nodes of a shard': () => placementFrame({ type: 'move', shard: 2, nodes: [1, 2, 3] }),
  'the release of a shard': () => placementFrame({ type: 'release', shard: 2 }),
};

for (const [name, createFrame] of Object.entries(CHANGES)) {
  test(`a leader acknowledges a repeated change only while it has a quorum: ${name}`, async () => {
    await using harness = await ShardedHarness.open({ seed: 540, nodes: 3, splits: '5' });
    const { sim } = harness;
    const client = new FrameClient(sim);
    const leader = sim.leader();
    const send = async (): Promise<string> => {
      const id = client.send(leader, createFrame());
      await harness.runUntil(() => client.responses.has(id), 'the response');
      const response = client.responses.get(id) ?? assert.fail();
      return response.kind === 'error' ? response.error.code : 'acknowledged';
    };
    assert.deepEqual([await send(), await send()], ['acknowledged', 'acknowledged']);

    // For all that the leader knows, the other nodes have elected a successor, which has undone the change.
    sim.hub.partition(
      [leader],
      sim.ids.filter((id) => id !== leader),
    );
    assert.equal(await send(), 'ERAFT_NOT_LEADER');
  });
}

test('a new leader does not answer a change from a configuration that a later one in its log replaces', async () => {
  await using sim = await Simulation.start({ seed: 541 });
  const client = new FrameClient(sim);
  const oldLeader = sim.waitForLeader();
  sim.run(500);
  const [newLeader = 0, other = 0] = sim.ids.filter((id) => id !== oldLeader);
  const votersOn = (id: number) => sim.node(id).multiRaft?.membership.conf.voters;
  await sim.crash(newLeader);
  for (const count of [5, 7]) changeMembership(sim, client, { type: 'voters', count });
  // `other` lacks this write, and so cannot win the next election.
  await sim.crash(other);
  client.send(oldLeader, putFrame([{ key: 'k', value: 'v' }]));
  // `newLeader` crashes when both configurations are in its log, but it has saved neither as committed.
  await sim.start(newLeader);
  while (votersOn(newLeader) !== 7) sim.run(0.02);
  await sim.crash(newLeader);
  await sim.crash(oldLeader);
  await sim.start(newLeader);
  await sim.start(other);
  while (sim.node(newLeader).raft?.role !== 'leader') sim.run(0.02);
  assert.equal(votersOn(newLeader), 3);

  assert.equal(errorCodeOrKind(client.call(newLeader, membersFrame({ type: 'voters', count: 5 }))), 'members');
  sim.run(1_000);
  assert.deepEqual([votersOn(newLeader), votersOn(other)], [5, 5]);
});
