// After an unexpected exception, a node's state may be inconsistent, so the node must stop instead of continuing.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Admission } from '../../../ts/multiraft/membership/admission.js';
import { META_GROUP } from '../../../ts/proto/frame.js';
import { deliverControlMessage } from '../../support/simulated/control-messages.js';
import { errorCodeOrKind, putFrame } from '../../support/simulated/frames.js';
import { FrameClient, Simulation } from '../../support/simulated/simulation.js';

function fail(): never {
  throw new Error('injected');
}

for (const [event, method] of [
  ['a Raft message', 'step'],
  ['a tick', 'tick'],
] as const)
  test(`an exception during ${event} stops the node, and the others continue`, async (t) => {
    await using sim = await Simulation.start({ seed: 121 });
    const leader = sim.waitForLeader();
    const follower = sim.node(sim.ids.find((id) => id !== leader) ?? 0);
    t.mock.method(follower.raft ?? assert.fail(), method, fail);
    sim.run(1_000);
    assert.equal(follower.failure?.code, 'ERAFT_FAILED');
    await follower.crash();
    assert.equal(errorCodeOrKind(new FrameClient(sim).call(leader, putFrame([{ key: 'k', value: 'v' }]))), 'written');
  });

test("an exception while a peer's hello is recorded stops the node", async (t) => {
  await using sim = await Simulation.start({ seed: 122 });
  sim.waitForLeader();
  const hello = sim.node(2).peerEvents?.hello(1) ?? assert.fail();
  t.mock.method(Admission.prototype, 'onHello', fail, { times: 1 });
  sim.node(1).peerEvents?.onHello(hello);
  assert.equal(sim.node(1).failure?.code, 'ERAFT_FAILED');
});

test('a node that has failed handles no further frame, and keeps its first error', async (t) => {
  await using sim = await Simulation.start({ seed: 123 });
  sim.waitForLeader();
  const events = sim.node(1).peerEvents ?? assert.fail();
  const checks = t.mock.method(sim.node(1).multiRaft?.metaReplica.damage ?? assert.fail(), 'checkLeaderEntry').mock;
  events.localNode.fail(new Error('first'));
  const { failure } = sim.node(1);
  events.localNode.fail(new Error('second'));
  events.localNode.stopAfterRollback('third');
  t.mock.getter(sim.node(1), 'peerEvents', () => events);
  deliverControlMessage(sim, 2, 1, { type: 'termStart', group: META_GROUP, term: 9, index: 1 });
  assert.notEqual(failure, null);
  assert.deepEqual(
    [sim.node(1).failure === failure, sim.node(1).hasDetectedRollback, checks.callCount()],
    [true, false, 0],
  );
});
