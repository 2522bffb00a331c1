// Faults of reads, commit announcements and periodic work that were reported in other implementations of Raft.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { PlainReadExecutor } from '../../../ts/kv/reads/plain-reads.js';
import { COMMAND, encodeSingleCommand } from '../../../ts/proto/command-batch.js';
import { META_GROUP } from '../../../ts/proto/frame.js';
import { KIND_OFFSET, PEER_FRAME } from '../../../ts/proto/peer-frames.js';
import { type DecodedResponse, errorCodeOrKind, putFrame, readFrame } from '../../support/simulated/frames.js';
import { joinNode } from '../../support/simulated/membership.js';
import { base64, replicaOn, requestPlacement, runUntilAsync, withGroup } from '../../support/simulated/shards.js';
import { FrameClient, Simulation } from '../../support/simulated/simulation.js';
import { isReadRoundMessage, TestCluster } from '../raft/harness.js';

const isReadRounds = (frame: Uint8Array): boolean => frame[KIND_OFFSET] === PEER_FRAME.readRounds;

function valuesOrCode(response: DecodedResponse | undefined): unknown {
  assert.ok(response);
  return response.kind === 'values' ? response.values : errorCodeOrKind(response);
}

/** Elects 1 among the voters 1 and 2, and collects the contexts of the confirmed reads. */
function twoVoters() {
  const confirmed: number[] = [];
  const cluster = new TestCluster({
    voters: [1, 2],
    onEvent: (event) => {
      if (event.kind === 'read' && event.result.index !== undefined) confirmed.push(event.result.context);
    },
  });
  cluster.elect(1);
  /** Delivers the messages from 1 to 2 and back, except those of read rounds. */
  const exchangeEntries = (): void => {
    cluster.turn(1);
    const messages = cluster.takeMessages(1, 2).filter((m) => !isReadRoundMessage(m));
    cluster.links.set('1->2', messages);
    cluster.deliver(1, 2);
    cluster.deliver(2, 1);
  };
  return { cluster, confirmed, exchangeEntries };
}

// https://github.com/tikv/raft-rs/issues/345
test('an open round is confirmed without a reply or a tick once the leader has become the only voter', () => {
  const { cluster, confirmed, exchangeEntries } = twoVoters();
  cluster.raft(1).readIndex(7);
  assert.equal(cluster.replica(1).changeMembers({ voters: [1], learners: [] }), null);
  cluster.turn(1);
  assert.deepEqual(confirmed, []);
  exchangeEntries();
  assert.deepEqual([cluster.raft(1).conf.allVoters, confirmed], [[1], [7]]);
});

test('a leader that is removing itself confirms no read without the only remaining voter', () => {
  const { cluster, confirmed, exchangeEntries } = twoVoters();
  assert.equal(cluster.replica(1).changeMembers({ voters: [2], learners: [] }), null);
  exchangeEntries();
  assert.deepEqual(cluster.raft(1).conf.allVoters, [2]);
  assert.equal(cluster.raft(1).readIndex(7), true);
  cluster.turn(1);
  assert.deepEqual(confirmed, []);
});

// https://github.com/tikv/tikv/issues/6439
test('a leader does not quiesce if it has started a read round while its followers were agreeing', async () => {
  await using sim = await Simulation.start({ seed: 8101 });
  await requestPlacement(sim, sim.waitForLeader(), { type: 'split', key: base64('m') });
  let leader = 0;
  sim.hub.faultModel = (from, _to, frame) => {
    if (/"type":"quiesce","group":3/.test(Buffer.from(frame).toString('latin1'))) leader = from;
    return { delays: isReadRounds(frame) ? [] : [2], inOrder: true };
  };
  sim.runUntil(() => leader !== 0, 'the request to quiesce');
  const client = new FrameClient(sim);
  const id = client.send(leader, withGroup(3, readFrame(['x'])));
  sim.run(10);
  sim.hub.faultModel = null;
  sim.runUntil(() => client.responses.has(id), 'the response');
  assert.deepEqual(valuesOrCode(client.responses.get(id)), [undefined]);
  sim.runUntil(() => sim.node(leader).multiRaft?.quiescentCount === 2, 'both shards to quiesce');
});

test('a leader does not quiesce if it has started a transfer while its followers were agreeing', async () => {
  await using sim = await Simulation.start({ seed: 8101 });
  await requestPlacement(sim, sim.waitForLeader(), { type: 'split', key: base64('m') });
  let leader = 0;
  sim.hub.faultModel = (from, _to, frame) => {
    if (/"type":"quiesce","group":3/.test(Buffer.from(frame).toString('latin1'))) leader = from;
    return { delays: leader !== 0 && frame[KIND_OFFSET] === PEER_FRAME.raft ? [] : [2], inOrder: true };
  };
  sim.runUntil(() => leader !== 0, 'the request to quiesce');
  const replica = replicaOn(sim, leader, 3) ?? assert.fail();
  assert.equal(replica.transferLeadership(), true);
  sim.run(10);
  sim.hub.faultModel = null;
  sim.runUntil(() => replica.transferee === 0, 'the end of the transfer', 3_000);
});

// https://github.com/tikv/tikv/issues/6596
test('a follower that restarts while its shard is quiesced serves reads', async () => {
  await using sim = await Simulation.start({ seed: 8102 });
  const client = new FrameClient(sim);
  client.call(sim.waitForLeader(), putFrame([{ key: 'x', value: '1' }]));
  await requestPlacement(sim, sim.waitForLeader(), { type: 'split', key: base64('m') });
  sim.runUntil(() => sim.ids.every((id) => sim.node(id).multiRaft?.quiescentCount === 2), 'both shards to quiesce');
  const follower = sim.ids.find((id) => replicaOn(sim, id, 3)?.role === 'follower') ?? 0;
  await sim.crash(follower);
  sim.run(3_000);
  assert.equal(sim.node(sim.waitForLeader()).multiRaft?.quiescentCount, 2);
  await sim.start(follower);
  assert.deepEqual(valuesOrCode(client.call(follower, withGroup(3, readFrame(['x'], { deadlineMs: 500 })))), ['1']);
});

// https://github.com/tikv/tikv/pull/1682
test('a plain read whose key moves in a split while its round is open gets a wrong-shard error', async (t) => {
  await using sim = await Simulation.start({ seed: 8103 });
  const client = new FrameClient(sim);
  await requestPlacement(sim, sim.waitForLeader(), { type: 'split', key: base64('m') });
  client.call(sim.waitForLeader(), withGroup(3, putFrame([{ key: 'x', value: 'old' }])));
  const leader = sim.ids.find((id) => replicaOn(sim, id, 3)?.role === 'leader') ?? 0;
  sim.run(125); // The read starts between two ticks, because a tick would turn it into a request.
  sim.hub.faultModel = (_from, _to, frame) =>
    isReadRounds(frame) ? { delays: [6], inOrder: false } : { delays: [0.1], inOrder: true };
  const servePlain = t.mock.method(PlainReadExecutor.prototype, 'serve').mock;
  const id = client.send(leader, withGroup(3, readFrame(['x'])));
  sim.run(1);
  assert.equal(replicaOn(sim, leader, 3)?.split(Buffer.from('t'), 4), undefined);
  await runUntilAsync(sim, () => replicaOn(sim, leader, 4) !== undefined, 'the child shard');
  assert.equal(client.responses.has(id), false);
  sim.runUntil(() => client.responses.has(id), 'the response');
  assert.equal(valuesOrCode(client.responses.get(id)), 'ERAFT_WRONG_SHARD');
  assert.equal(servePlain.callCount(), 1);
});

// https://github.com/etcd-io/etcd/issues/10589, https://github.com/tikv/raft-rs/issues/343
test('the learner of an only voter forwards reads, and gets each commit index before the next heartbeat', async () => {
  await using sim = await Simulation.start({ seed: 8105, ids: [1] });
  const client = new FrameClient(sim);
  sim.waitForLeader();
  const learner = await joinNode(sim, client);
  sim.run(1_000);
  assert.deepEqual(replicaOn(sim, 1, META_GROUP)?.latestConf.allVoters, [1]);
  for (const value of 'abcdef') {
    client.call(1, putFrame([{ key: 'k', value }]));
    const commitOn = (id: number) => replicaOn(sim, id, META_GROUP)?.commitIndex;
    sim.runUntil(() => commitOn(learner) === commitOn(1), 'the commit index', 15);
    assert.deepEqual(valuesOrCode(client.call(learner, readFrame(['k']))), [value]);
  }
});

// https://github.com/sofastack/sofa-jraft/issues/1103
test('reads do not wait for a heartbeat when two of five voters are down', async () => {
  await using sim = await Simulation.start({ seed: 8106, ids: [1, 2, 3, 4, 5] });
  const leader = sim.waitForLeader();
  const client = new FrameClient(sim);
  client.call(leader, putFrame([{ key: 'k', value: 'v' }]));
  const asked = new Set<number>();
  sim.hub.faultModel = (from, to, frame) => {
    if (from === leader && isReadRounds(frame)) asked.add(to);
    return { delays: [0.2], inOrder: true };
  };
  do {
    asked.clear();
    client.call(leader, readFrame(['k']));
  } while (asked.size !== 2);
  const [crashed = 0, frozen = 0] = asked;
  await sim.crash(crashed);
  sim.node(frozen).clock?.pause();
  for (let i = 0; i < 300; i++) {
    const id = client.send(leader, readFrame(['k']));
    sim.runUntil(() => client.responses.has(id), 'the response', 10);
    assert.deepEqual(valuesOrCode(client.responses.get(id)), ['v']);
  }
});

// https://github.com/matrixarkai/matrixraft/pull/38
test('under continuous reads, the leader keeps its term, expires keys, and steps down without a quorum', async () => {
  await using sim = await Simulation.start({ seed: 8107 });
  const leader = sim.waitForLeader();
  const client = new FrameClient(sim);
  const replica = replicaOn(sim, leader, META_GROUP) ?? assert.fail();
  const readFor = (ms: number): void => {
    for (let i = 0; i < ms; i += 2) {
      client.send(leader, readFrame(['other']));
      sim.run(2);
    }
  };
  client.call(leader, encodeSingleCommand(META_GROUP, COMMAND.put, 'k', Buffer.from('v'), { ttlMs: 500 }));
  const { term, commitIndex } = replica;
  readFor(2_500);
  assert.ok(replica.commitIndex > commitIndex, 'an entry must have expired the key');
  for (const id of sim.ids) {
    const { term: termNow, leader: leaderNow } = replicaOn(sim, id, META_GROUP) ?? assert.fail();
    assert.deepEqual([termNow, leaderNow], [term, leader]);
    assert.deepEqual(valuesOrCode(client.call(id, readFrame(['k'], { stale: true }))), [undefined]);
  }
  sim.hub.faultModel = () => ({ delays: [], inOrder: true });
  readFor(2_500);
  assert.notEqual(replica.role, 'leader');
});
