// Read rounds between whole nodes. test/unit/raft/reads.test.ts has the rules of the Raft core.
import assert from 'node:assert/strict';
import { mock, test } from 'node:test';
import { EraftError } from '../../../ts/base/errors.js';
import { Admission } from '../../../ts/multiraft/membership/admission.js';
import { Scheduler } from '../../../ts/multiraft/scheduler.js';
import { KIND_OFFSET, PEER_FRAME } from '../../../ts/proto/peer-frames.js';
import { errorCodeOrKind, putFrame, readFrame } from '../../support/simulated/frames.js';
import { FrameClient, Simulation } from '../../support/simulated/simulation.js';

const isReadRounds = (frame: Uint8Array): boolean => frame[KIND_OFFSET] === PEER_FRAME.readRounds;

/** Starts a cluster that stores the key 'k'. `recipients` collects the nodes to which the leader sends read rounds. */
async function start(seed: number) {
  const sim = await Simulation.start({ seed });
  const leader = sim.waitForLeader();
  const client = new FrameClient(sim);
  client.call(leader, putFrame([{ key: 'k', value: 'old' }]));
  sim.run(300);
  const recipients: number[] = [];
  const { onSend } = sim.hub;
  sim.hub.onSend = (from, to, frame) => {
    if (from === leader && isReadRounds(frame)) recipients.push(to);
    onSend?.(from, to, frame);
  };
  const read = () => client.call(leader, readFrame(['k']));
  /** Reads until a round goes to only one follower, and returns that follower. */
  const preferredFollower = (): number => {
    do {
      recipients.length = 0;
      read();
    } while (recipients.length !== 1);
    return recipients.pop() ?? 0;
  };
  const followers = sim.ids.filter((id) => id !== leader);
  const dispose = () => sim[Symbol.asyncDispose]();
  return { sim, leader, followers, client, recipients, read, preferredFollower, [Symbol.asyncDispose]: dispose };
}

test('a read takes one request to one follower, and one data turn in the whole cluster', async (t) => {
  await using cluster = await start(8001);
  const follower = cluster.preferredFollower();
  const endTurn = t.mock.method(Scheduler.prototype, 'endTurn').mock;
  assert.equal(errorCodeOrKind(cluster.read()), 'values');
  assert.deepEqual(cluster.recipients, [follower]);
  assert.deepEqual(
    endTurn.calls.map((call) => call.arguments[0]),
    ['data'],
  );
});

test('a frozen follower delays one read by a few milliseconds, and later rounds go to the other', async () => {
  await using cluster = await start(8002);
  const { sim, read, recipients, followers } = cluster;
  const frozen = cluster.preferredFollower();
  const other = followers.find((id) => id !== frozen);
  sim.node(frozen).clock?.pause();
  const startedAt = sim.time.now();
  assert.equal(errorCodeOrKind(read()), 'values');
  assert.deepEqual(recipients, [frozen, other]);
  const elapsedMs = sim.time.now() - startedAt;
  assert.ok(elapsedMs >= 2 && elapsedMs < 10, `${elapsedMs} ms`);
  assert.equal(cluster.preferredFollower(), other);
});

test('a plain read without a quorum fails at its deadline, and releases its memory', async () => {
  await using cluster = await start(8003);
  const { sim, leader, followers, client } = cluster;
  sim.hub.partition([leader], followers);
  const startedAt = sim.time.now();
  assert.equal(errorCodeOrKind(client.call(leader, readFrame(['k'], { deadlineMs: 200 }))), 'ERAFT_READ_TIMEOUT');
  assert.ok(sim.time.now() - startedAt < 300);
  assert.equal(sim.kvNode(leader).service.gauges.readsWaiting, 0);
});

test('a round that is lost on the way to all followers is repeated', async () => {
  await using cluster = await start(8004);
  const { sim, leader, client } = cluster;
  sim.hub.faultModel = (_from, _to, frame) => ({ delays: isReadRounds(frame) ? [] : [0.2], inOrder: true });
  const id = client.send(leader, readFrame(['k']));
  sim.run(20);
  sim.hub.faultModel = null;
  sim.runUntil(() => client.responses.has(id), 'the response', 200);
  assert.equal(client.responses.get(id)?.kind, 'values');
});

test('followers that do not take part in the cluster confirm no read', async () => {
  await using cluster = await start(8005);
  const { leader, client } = cluster;
  const isParticipating = mock.getter(Admission.prototype, 'isParticipating', function (this: Admission) {
    return this.membership.id === leader;
  }).mock;
  const response = client.call(leader, readFrame(['k'], { deadlineMs: 200 }));
  isParticipating.restore();
  assert.equal(errorCodeOrKind(response), 'ERAFT_READ_TIMEOUT');
});

test('a deposed leader learns of the new term from its own round, and serves no old value', async () => {
  await using cluster = await start(8006);
  const { sim, leader, followers, client } = cluster;
  sim.node(leader).clock?.suspend();
  sim.hub.faultModel = (_from, to) => ({ delays: to === leader ? [] : [0.2], inOrder: true });
  client.call(sim.waitForLeader(followers), putFrame([{ key: 'k', value: 'new' }]));
  sim.hub.faultModel = null;
  sim.node(leader).resume();
  const id = client.send(leader, readFrame(['k']));
  sim.runUntil(() => client.responses.has(id), 'the response', 10);
  assert.equal(errorCodeOrKind(client.responses.get(id) ?? assert.fail()), 'ERAFT_NOT_LEADER');
});

test('a replica that is quarantined just before its round is confirmed does not serve it', async () => {
  await using cluster = await start(8007);
  const { sim, leader, read } = cluster;
  cluster.preferredFollower();
  sim.hub.onDelivery = (_from, to, frame) => {
    if (to === leader && isReadRounds(frame))
      sim.node(leader).multiRaft?.metaReplica.damage.setState({ kind: 'damaged' });
  };
  assert.equal(errorCodeOrKind(read()), 'ERAFT_NOT_LEADER');
});

test('a plain read that finds the storage engine failed gets an error, and releases its memory', async (t) => {
  await using cluster = await start(8008);
  const { sim, leader, client } = cluster;
  const { service } = sim.kvNode(leader);
  const { stateMachine } = sim.node(leader).storage ?? assert.fail();
  for (const method of ['read', 'readDirect'] as const)
    t.mock.method(stateMachine, method, () => {
      throw new EraftError('ERAFT_FAILED', 'the storage engine has failed');
    });
  sim.ignoreViolations();
  const id = client.send(leader, readFrame(['k']));
  sim.runUntil(() => service.isStopped, 'the failure of the node');
  assert.equal(errorCodeOrKind(client.responses.get(id) ?? assert.fail('no response')), 'ERAFT_FAILED');
  assert.equal(service.gauges.readsWaiting, 0);
});

test('a client whose last response was large is served after the other clients of its round', async () => {
  await using cluster = await start(8009);
  const { sim, leader, client } = cluster;
  client.call(leader, putFrame([{ key: 'large', value: 'x'.repeat(100_000) }]));
  const largeReader = new FrameClient(sim);
  largeReader.call(leader, readFrame(['large']));
  const order: string[] = [];
  for (const [name, each] of Object.entries({ largeReader, client }))
    mock.method(each, 'reply', () => order.push(name));
  largeReader.send(leader, readFrame(['large']));
  client.send(leader, readFrame(['k']));
  sim.runUntil(() => order.length === 2, 'both responses');
  assert.deepEqual(order, ['client', 'largeReader']);
});

for (const valueBytes of [100_000, 300_000])
  test(`a small read overtakes a new client's pipeline of reads of ${valueBytes} bytes`, async () => {
    await using cluster = await start(8010);
    const { sim, leader, client } = cluster;
    client.call(leader, putFrame([{ key: 'large', value: 'x'.repeat(valueBytes) }]));
    const largeReader = new FrameClient(sim);
    const order: FrameClient[] = [];
    for (const each of [largeReader, client]) mock.method(each, 'reply', () => order.push(each));
    for (let i = 0; i < 20; i++) largeReader.send(leader, readFrame(['large']));
    client.send(leader, readFrame(['k']));
    sim.runUntil(() => order.length === 21, 'all responses');
    assert.ok(order.indexOf(client) <= 2, `${order.indexOf(client)} large reads came first`);
  });
