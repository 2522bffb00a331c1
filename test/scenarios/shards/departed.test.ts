// Reads on a node that is losing or receiving a replica. An existing key must never be reported as missing.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { SendCapacity } from '../../../ts/base/room.js';
import { stampRequest } from '../../../ts/proto/command-batch.js';
import { FRAME, frameBody } from '../../../ts/proto/frame.js';
import { decodeScanPage, encodeScanRequest, SNAPSHOT } from '../../../ts/proto/scan-frames.js';
import { type Answer, readFrame } from '../../support/simulated/frames.js';
import { ShardedStore } from '../../support/simulated/sharded-store.js';
import { of } from '../../support/simulated/shards.js';
import { Asker } from '../../support/simulated/simulation.js';

/** A client whose send capacity a test can set to 'none', which blocks its reads. */
class SlowReader extends Asker {
  room: SendCapacity = 'any';
  rows = -1;

  override reply(frame: Uint8Array): void {
    super.reply(frame);
    if (frame[0] === FRAME.scanPage) this.rows = decodeScanPage(frameBody(frame)).entries.count;
  }
}

interface Scene {
  readonly store: ShardedStore;
  /** The id of the first shard. */
  readonly group: number;
  readonly nodes: readonly number[];
  readonly outsider: number;
  leader(): number;
}

async function scene(seed: number): Promise<Scene> {
  const store = await ShardedStore.open({ seed, nodes: 4, splits: '369' });
  const { sim } = store;
  for (let i = 0; i < 10; i++) await store.wait(store.text.put(`0${i}`, 'always there'));
  const [shard] = (await store.query()).shards;
  assert.ok(shard !== undefined);
  const { id: group, nodes } = shard;
  const leads = (id: number): boolean => sim.process(id).host?.find(group)?.raft.role === 'leader';
  const outsider = sim.ids.find((id) => !nodes.includes(id)) ?? 0;
  return { store, group, nodes, outsider, leader: () => sim.ids.find(leads) ?? 0 };
}

/** Sends a read that backpressure blocks, moves the replica off the node, and returns the response to that read. */
async function heldWhileItLeaves(
  { store, group, nodes, outsider }: Scene,
  reader: SlowReader,
  from: number,
  frame: () => Buffer,
): Promise<Answer | undefined> {
  reader.ask(from, frame());
  reader.room = 'none';
  reader.rows = -1;
  const request = reader.send(from, frame());
  await store.pass(100);
  assert.equal(reader.answers.has(request), false);
  await store.wait(store.cluster.move(group, [...nodes.filter((id) => id !== from), outsider]));
  await store.until(() => store.sim.process(from).host?.find(group) === undefined, 'the replica to be removed');
  // The error is sent even without send capacity.
  await store.until(() => reader.answers.has(request), 'a response', 1_000);
  return reader.answers.get(request);
}

function assertElsewhere(answer: Answer | undefined): void {
  assert.equal(answer?.kind === 'error' && answer.error.code, 'ERAFT_NOT_LEADER');
}

test('a blocked stale read fails with ERAFT_NOT_LEADER when its replica is removed', async () => {
  const here = await scene(3);
  await using store = here.store;
  const { revision } = await store.wait(store.text.put('00', 'always there'));
  const follower = here.nodes.find((id) => id !== here.leader()) ?? 0;
  const read = (): Buffer =>
    of(here.group, readFrame(['00'], { stale: true, minRevision: revision, deadlineMs: 120_000 }));
  assertElsewhere(await heldWhileItLeaves(here, new SlowReader(store.sim), follower, read));
});

test('a blocked stale scan fails with ERAFT_NOT_LEADER when its replica is removed', async () => {
  const here = await scene(3);
  await using store = here.store;
  const follower = here.nodes.find((id) => id !== here.leader()) ?? 0;
  const range = { first: Buffer.from('0'), end: Buffer.from('1'), reverse: false, keysOnly: false };
  const limits = { limit: 100, pageBytes: 100_000, snapshot: SNAPSHOT.none, linearizable: false, minRevision: 0 };
  const scan = (): Buffer => {
    const frame = Buffer.from(encodeScanRequest({ ...range, ...limits }));
    stampRequest(frame, FRAME.scan, 1, 120_000);
    return of(here.group, frame);
  };
  const reader = new SlowReader(store.sim);
  assertElsewhere(await heldWhileItLeaves(here, reader, follower, scan));
  assert.equal(reader.rows, -1);
});

test('a blocked linearizable read fails with ERAFT_NOT_LEADER when its leader is replaced and removed during a pause', async () => {
  for (const seed of [3, 4, 5]) {
    const here = await scene(seed);
    await using store = here.store;
    const { sim } = store;
    const old = here.leader();
    const reader = new SlowReader(sim);
    const read = (): Buffer => of(here.group, readFrame(['00'], { deadlineMs: 120_000 }));
    assert.equal(reader.ask(old, read()).kind, 'values');
    reader.room = 'none';
    const request = reader.send(old, read());
    await store.pass(100);
    // Suspend the machine, which breaks its connections. When it resumes, its replica is still in the leader state.
    const others = sim.ids.filter((id) => id !== old);
    sim.process(old).clock?.pause();
    for (const other of others) sim.hub.disconnect(old, other);
    sim.hub.partition([old], others);
    await store.until(
      () => others.some((id) => sim.process(id).host?.find(here.group)?.raft.role === 'leader'),
      'a new leader',
    );
    await store.wait(store.cluster.move(here.group, others));
    sim.hub.heal();
    sim.process(old).resume();
    await store.until(() => sim.process(old).host?.find(here.group) === undefined, 'the replica to be removed');
    reader.room = 'any';
    await store.until(() => reader.answers.has(request), 'a response');
    assertElsewhere(reader.answers.get(request));
  }
});

test('while a replica is moving to a node, a cached read there reports a cache miss and never a missing key', async () => {
  const here = await scene(3);
  await using store = here.store;
  const found = new Set<string>();
  let isOver = false;
  const move = store.cluster.move(here.group, [here.outsider, ...here.nodes.slice(1)]).finally(() => {
    isOver = true;
  });
  await store.until(() => {
    const value = store.sim.node(here.outsider).service.getCached(Buffer.from('00'));
    found.add(value === null ? 'not in memory' : value === undefined ? 'absent' : 'there');
    return isOver;
  }, 'the move to finish');
  await move;
  assert.ok(found.has('not in memory') && !found.has('absent'), [...found].join());
});
