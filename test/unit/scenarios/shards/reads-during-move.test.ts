// Tests reads on a node that is losing or receiving a replica. An existing key must never be reported as missing. The
// tests hold a read back with backpressure: a node sends no read response to a connection whose send capacity is
// 'none'.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { SendCapacity } from '../../../../ts/base/send-capacity.js';
import { stampRequest } from '../../../../ts/proto/command-batch.js';
import { FRAME, frameBody } from '../../../../ts/proto/frame.js';
import { decodeScanPage, encodeScanRequest, SNAPSHOT } from '../../../../ts/proto/scan-frames.js';
import { type DecodedResponse, readFrame } from '../../../support/simulated/frames.js';
import { ShardedHarness } from '../../../support/simulated/sharded-harness.js';
import { withGroup } from '../../../support/simulated/shards.js';
import { FrameClient } from '../../../support/simulated/simulation.js';

/** A client whose send capacity a test can set to 'none', which blocks its reads. */
class SlowReader extends FrameClient {
  sendCapacity: SendCapacity = 'any';
  /** The number of entries in the last scan page, or -1 if no page has arrived. */
  entryCount = -1;

  override reply(frame: Uint8Array): void {
    super.reply(frame);
    if (frame[0] === FRAME.scanPage) this.entryCount = decodeScanPage(frameBody(frame)).entries.count;
  }
}

interface Fixture {
  readonly harness: ShardedHarness;
  /** The Raft group id of the shard under test, which has the lowest keys. */
  readonly group: number;
  /** The nodes that initially have a replica of the shard. */
  readonly nodes: readonly number[];
  readonly nonMember: number;
  leader(): number;
}

async function createFixture(seed: number): Promise<Fixture> {
  // Each character of `splits` is a split key.
  const harness = await ShardedHarness.open({ seed, nodes: 4, splits: '369' });
  const { sim } = harness;
  for (let i = 0; i < 10; i++) await harness.runUntilDone(harness.textKv.put(`0${i}`, 'always there'));
  const [shard] = (await harness.fetchShards()).shards;
  assert.ok(shard !== undefined);
  const { id: group, nodes } = shard;
  const isLeader = (id: number): boolean => sim.node(id).multiRaft?.find(group)?.role === 'leader';
  const nonMember = sim.ids.find((id) => !nodes.includes(id)) ?? 0;
  return { harness, group, nodes, nonMember, leader: () => sim.ids.find(isLeader) ?? 0 };
}

/** Sends a read that backpressure blocks, moves the replica off the node, and returns the response to that read. */
async function readWhileReplicaMoves(
  { harness, group, nodes, nonMember }: Fixture,
  reader: SlowReader,
  nodeId: number,
  frame: () => Buffer,
): Promise<DecodedResponse | undefined> {
  // First complete one read without backpressure. `call` waits for the response, and `send` does not.
  reader.call(nodeId, frame());
  reader.sendCapacity = 'none';
  reader.entryCount = -1;
  const request = reader.send(nodeId, frame());
  await harness.runFor(100);
  assert.equal(reader.responses.has(request), false);
  await harness.runUntilDone(harness.cluster.move(group, [...nodes.filter((id) => id !== nodeId), nonMember]));
  await harness.runUntil(
    () => harness.sim.node(nodeId).multiRaft?.find(group) === undefined,
    'the replica to be removed',
  );
  // Removing the replica fails the read. Backpressure does not hold back error responses.
  await harness.runUntil(() => reader.responses.has(request), 'a response', 1_000);
  return reader.responses.get(request);
}

function assertNotLeader(response: DecodedResponse | undefined): void {
  assert.equal(response?.kind === 'error' && response.error.code, 'ERAFT_NOT_LEADER');
}

test('a blocked stale read fails with ERAFT_NOT_LEADER when its replica is removed', async () => {
  const fixture = await createFixture(3);
  await using harness = fixture.harness;
  const { revision } = await harness.runUntilDone(harness.textKv.put('00', 'always there'));
  const follower = fixture.nodes.find((id) => id !== fixture.leader()) ?? 0;
  const read = (): Buffer =>
    withGroup(fixture.group, readFrame(['00'], { stale: true, minRevision: revision, deadlineMs: 120_000 }));
  assertNotLeader(await readWhileReplicaMoves(fixture, new SlowReader(harness.sim), follower, read));
});

test('a blocked stale scan fails with ERAFT_NOT_LEADER when its replica is removed', async () => {
  const fixture = await createFixture(3);
  await using harness = fixture.harness;
  const follower = fixture.nodes.find((id) => id !== fixture.leader()) ?? 0;
  const range = { first: Buffer.from('0'), end: Buffer.from('1'), reverse: false, keysOnly: false };
  const limits = { limit: 100, pageBytes: 100_000, snapshot: SNAPSHOT.none, linearizable: false, minRevision: 0 };
  const scan = (): Buffer => {
    const frame = Buffer.from(encodeScanRequest({ ...range, ...limits }));
    stampRequest(frame, FRAME.scan, /* requestId */ 1, /* deadlineMs */ 120_000);
    return withGroup(fixture.group, frame);
  };
  const reader = new SlowReader(harness.sim);
  assertNotLeader(await readWhileReplicaMoves(fixture, reader, follower, scan));
  assert.equal(reader.entryCount, -1);
});

test('a blocked linearizable read fails with ERAFT_NOT_LEADER when its leader is replaced and removed during a pause', async () => {
  for (const seed of [3, 4, 5]) {
    const fixture = await createFixture(seed);
    await using harness = fixture.harness;
    const { sim } = harness;
    const oldLeader = fixture.leader();
    const reader = new SlowReader(sim);
    const read = (): Buffer => withGroup(fixture.group, readFrame(['00'], { deadlineMs: 120_000 }));
    assert.equal(reader.call(oldLeader, read()).kind, 'values');
    reader.sendCapacity = 'none';
    const request = reader.send(oldLeader, read());
    await harness.runFor(100);
    // Pause the leader's process, and break its connections. When it resumes, its replica still considers itself
    // the leader.
    const others = sim.ids.filter((id) => id !== oldLeader);
    sim.node(oldLeader).clock?.pause();
    for (const other of others) sim.hub.disconnect(oldLeader, other);
    sim.hub.partition([oldLeader], others);
    await harness.runUntil(
      () => others.some((id) => sim.node(id).multiRaft?.find(fixture.group)?.role === 'leader'),
      'a new leader',
    );
    await harness.runUntilDone(harness.cluster.move(fixture.group, others, { force: true }));
    sim.hub.heal();
    sim.node(oldLeader).resume();
    await harness.runUntil(
      () => sim.node(oldLeader).multiRaft?.find(fixture.group) === undefined,
      'the replica to be removed',
    );
    reader.sendCapacity = 'any';
    await harness.runUntil(() => reader.responses.has(request), 'a response');
    assertNotLeader(reader.responses.get(request));
  }
});

test('while a replica is moving to a node, a cached read there reports a cache miss and never a missing key', async () => {
  const fixture = await createFixture(3);
  await using harness = fixture.harness;
  // The node was a member before the keys were written. Its old replica may serve stale reads until it learns that.
  const { multiRaft } = harness.sim.node(fixture.nonMember);
  await harness.runUntil(() => multiRaft?.find(fixture.group) === undefined, 'the former replica to stop');
  const outcomes = new Set<string>();
  let isMoveDone = false;
  const move = harness.cluster.move(fixture.group, [fixture.nonMember, ...fixture.nodes.slice(1)]).finally(() => {
    isMoveDone = true;
  });
  await harness.runUntil(() => {
    const value = harness.sim
      .kvNode(fixture.nonMember)
      .service.cachedReads.tryRead(Buffer.from('00'), /* isLinearizable */ false);
    // `tryRead` returns null on a cache miss, and undefined if the key does not exist.
    outcomes.add(value === null ? 'not in memory' : value === undefined ? 'absent' : 'there');
    return isMoveDone;
  }, 'the move to finish');
  await move;
  assert.ok(outcomes.has('not in memory') && !outcomes.has('absent'), [...outcomes].join());
});
