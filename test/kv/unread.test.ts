// Backpressure: a client that does not read its responses or that abandons its scans must not block other clients.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { LIMITS } from '../../ts/base/limits.js';
import type { SendCapacity } from '../../ts/base/room.js';
import { FRAME, frameBody, readFrameHeader } from '../../ts/proto/frame.js';
import { decodeScanPage, encodeScanRequest, SNAPSHOT } from '../../ts/proto/scan-frames.js';
import { codeOf, putFrame, readAnswer, readFrame } from '../support/simulated/frames.js';
import { Asker, Simulation } from '../support/simulated/simulation.js';

const NONE = new Uint8Array(0);

/** A client connection with a controllable send capacity. */
class Client {
  alive = true;
  /** The connection has no send capacity once this many response bytes are unread. */
  patience = Number.POSITIVE_INFINITY;
  /**
   * Simulates a connection that has read everything, but can take only small responses because other connections have
   * used up the response memory.
   */
  squeezed = false;
  readonly answers: string[] = [];
  bytes = 0;
  view = 0;
  readonly #sim: Simulation;
  readonly #to: number;
  #request = 0;

  constructor(sim: Simulation, to: number) {
    this.#sim = sim;
    this.#to = to;
  }

  get sendCapacity(): SendCapacity {
    if (this.bytes >= this.patience) return 'none';
    return this.squeezed ? 'small' : 'any';
  }

  reply(frame: Uint8Array): void {
    const { kind } = readFrameHeader(frame);
    if (kind === FRAME.leader) return;
    this.bytes += frame.length;
    if (kind === FRAME.scanPage) {
      this.view = decodeScanPage(frameBody(frame)).snapshot;
      this.answers.push('page');
    } else this.answers.push(codeOf(readAnswer(frame)));
  }

  send(frame: Uint8Array): void {
    const copy = Buffer.from(frame);
    copy.writeUInt32LE(++this.#request, 8);
    this.#sim.node(this.#to).service.handle(copy, this);
  }

  async answered(count = this.#request): Promise<readonly string[]> {
    this.#sim.until(() => this.answers.length >= count, 'the responses');
    return this.answers;
  }
}

test('a client that does not read large responses is throttled, and other clients are not blocked', async () => {
  await using sim = await Simulation.start({ seed: 301 });
  const leader = sim.untilLeader();
  const value = new Uint8Array(LIMITS.valueBytesMax);
  assert.equal(codeOf(new Asker(sim).ask(leader, putFrame([{ key: 'large', value }]))), 'written');
  const greedy = new Client(sim, leader);
  const modest = new Client(sim, leader);
  greedy.patience = 8 * LIMITS.valueBytesMax;
  for (let n = 0; n < 64; n += 1) greedy.send(readFrame(['large', 'large', 'large']));
  modest.send(readFrame(['large']));
  assert.deepEqual(await modest.answered(), ['values']);
  sim.run(500);
  assert.ok(greedy.bytes >= greedy.patience && greedy.bytes < 2 * greedy.patience, `${greedy.bytes} bytes unread`);
  greedy.patience = Number.POSITIVE_INFINITY;
  sim.node(leader).service.resumeReads();
  assert.deepEqual(new Set(await greedy.answered()), new Set(['values']));
  assert.equal(sim.node(leader).metrics().readsWaiting, 0);
});

test('when response memory is exhausted, small responses are still sent and large ones wait', async () => {
  await using sim = await Simulation.start({ seed: 308 });
  const leader = sim.untilLeader();
  const puts = [
    { key: 'large', value: new Uint8Array(LIMITS.valueBytesMax) },
    { key: 'small', value: 'x' },
  ];
  assert.equal(codeOf(new Asker(sim).ask(leader, putFrame(puts))), 'written');
  const client = new Client(sim, leader);
  client.squeezed = true;
  client.send(readFrame(['large']));
  for (let n = 0; n < 3; n += 1) client.send(readFrame(['small']));
  await client.answered(3);
  sim.run(500);
  assert.deepEqual([client.answers.length, client.bytes < 1_000], [3, true]);
  client.squeezed = false;
  sim.node(leader).service.resumeReads();
  assert.deepEqual(new Set(await client.answered()), new Set(['values']));
  assert.ok(client.bytes > LIMITS.valueBytesMax);
});

test('small responses are not delayed by a blocked or an earlier large response', async () => {
  await using sim = await Simulation.start({ seed: 309 });
  const leader = sim.untilLeader();
  const puts = [
    { key: 'large', value: new Uint8Array(LIMITS.valueBytesMax) },
    { key: 'small', value: 'x' },
  ];
  assert.equal(codeOf(new Asker(sim).ask(leader, putFrame(puts))), 'written');
  const client = new Client(sim, leader);
  client.send(readFrame(['large']));
  await client.answered();
  client.squeezed = true;
  client.send(readFrame(['large']));
  for (let n = 0; n < 10; n += 1) client.send(readFrame(['small']));
  assert.equal((await client.answered(11)).length, 11);
});

test('when only small responses fit, large responses from the read threads wait too', async () => {
  await using sim = await Simulation.start({ seed: 310 });
  const leader = sim.untilLeader();
  const value = new Uint8Array(LIMITS.valueBytesMax);
  assert.equal(codeOf(new Asker(sim).ask(leader, putFrame([{ key: 'large', value }]))), 'written');
  const client = new Client(sim, leader);
  client.squeezed = true;
  const keys = Array.from({ length: 9 }, () => 'large'); // Too many keys for a synchronous read.
  for (let n = 0; n < 10; n += 1) client.send(readFrame(keys));
  sim.run(1_000);
  assert.equal(client.bytes, 0);
  client.squeezed = false;
  sim.node(leader).service.resumeReads();
  assert.deepEqual(new Set(await client.answered()), new Set(['values']));
});

test('a read blocked by backpressure times out at its deadline, and is dropped if its client disconnects', async () => {
  await using sim = await Simulation.start({ seed: 302 });
  const leader = sim.untilLeader();
  const slow = new Client(sim, leader);
  slow.patience = 0;
  slow.send(readFrame(['a'], { deadlineMs: 200 }));
  assert.deepEqual(await slow.answered(), ['ERAFT_READ_TIMEOUT']);
  slow.send(readFrame(['a'], { deadlineMs: 200 }));
  sim.run(100);
  slow.alive = false;
  sim.run(1_000);
  assert.equal(slow.answers.length, 1);
  assert.equal(sim.node(leader).metrics().readsWaiting, 0);
});

test('reads blocked by their own backpressure or minRevision do not use the read slots of other clients', async () => {
  await using sim = await Simulation.start({ seed: 305, options: { limits: { readFramesMax: 4 } } });
  const leader = sim.untilLeader();
  const modest = new Client(sim, leader);
  for (const options of [{}, { stale: true, minRevision: 1_000_000 }]) {
    const selfish = new Client(sim, leader);
    selfish.patience = options.stale === true ? Number.POSITIVE_INFINITY : 0;
    for (let n = 0; n < 5; n += 1) {
      selfish.send(readFrame(['a'], { deadlineMs: 60_000, ...options }));
      sim.run(100);
    }
    modest.send(readFrame(['a']));
    assert.equal((await modest.answered()).at(-1), 'values');
    assert.deepEqual(selfish.answers, ['ERAFT_OVERLOADED']); // Its blocked reads are still limited.
    selfish.alive = false;
    sim.run(100);
    assert.equal(sim.node(leader).metrics().readsWaiting, 0);
  }
});

test('a client with 500 queued scans does not starve the reads and scans of other clients', async () => {
  await using sim = await Simulation.start({ seed: 306 });
  const leader = sim.untilLeader();
  const scan = encodeScanRequest({
    ...{ linearizable: true, minRevision: 0, snapshot: SNAPSHOT.none },
    ...{ first: NONE, end: NONE, reverse: false, keysOnly: false, pageBytes: 1_000, limit: 1 },
  });
  const [greedy, reader, scanner] = [new Client(sim, leader), new Client(sim, leader), new Client(sim, leader)];
  for (let n = 0; n < 500; n += 1) greedy.send(scan);
  reader.send(readFrame(['a']));
  scanner.send(scan);
  await reader.answered();
  await scanner.answered();
  assert.ok(greedy.answers.length < 100, `${greedy.answers.length} scans were served first`);
  assert.equal((await greedy.answered()).length, 500);
});

test('reads that wait for a quorum share a bounded number of ReadIndex rounds', async () => {
  await using sim = await Simulation.start({ seed: 304 });
  const leader = sim.untilLeader();
  sim.run(1_000);
  const client = new Client(sim, leader);
  const before = sim.node(leader).metrics().readRounds;
  sim.hub.partition(...sim.ids.map((id) => [id]));
  for (let n = 0; n < 300; n += 1) {
    client.send(readFrame(['a'], { deadlineMs: 60_000 }));
    sim.run(1);
  }
  const rounds = sim.node(leader).metrics().readRounds - before;
  assert.ok(rounds <= 64, `${rounds} rounds`);
  sim.hub.heal();
  assert.equal((await client.answered()).length, 300);
});

test('a leader that steps down releases the read snapshots of forwarded scans', async () => {
  await using sim = await Simulation.start({ seed: 307, options: { storage: { viewsMax: 4 } } });
  const leader = sim.untilLeader();
  const follower = sim.ids.find((id) => id !== leader) ?? 0;
  const puts = ['a', 'b', 'c'].map((key) => ({ key, value: key }));
  assert.equal(codeOf(new Asker(sim).ask(leader, putFrame(puts))), 'written');
  const range = { first: NONE, end: NONE, reverse: false, keysOnly: false, pageBytes: 1_000, limit: 1 };
  const open = { minRevision: 0, snapshot: SNAPSHOT.open, ...range };
  const distant = new Client(sim, follower);
  distant.send(encodeScanRequest({ linearizable: true, ...open }));
  distant.send(encodeScanRequest({ linearizable: true, ...open }));
  assert.deepEqual(await distant.answered(), ['page', 'page']);
  distant.send(encodeScanRequest({ linearizable: true, ...open })); // This page arrives after the leader change.
  sim.process(leader).raft?.transferLeadership();
  sim.process(leader).host?.requestTurn();
  sim.until(() => ![0, leader].includes(sim.leader()), 'a new leader');
  await distant.answered();
  distant.alive = false;
  sim.run(1_000);
  assert.equal(sim.node(leader).metrics().storage?.storeViews, 0);
  const near = new Client(sim, leader);
  near.send(encodeScanRequest({ linearizable: false, ...open }));
  near.send(encodeScanRequest({ linearizable: false, ...open }));
  assert.deepEqual(await near.answered(), ['page', 'page']);
});

for (const place of ['leader', 'follower'] as const) {
  test(`read snapshots opened through a ${place} are limited per client, and released when the client disconnects`, async () => {
    await using sim = await Simulation.start({ seed: 303, options: { storage: { viewsMax: 4 } } });
    const leader = sim.untilLeader();
    const to = place === 'leader' ? leader : (sim.ids.find((id) => id !== leader) ?? 0);
    const puts = ['a', 'b', 'c'].map((key) => ({ key, value: key }));
    assert.equal(codeOf(new Asker(sim).ask(leader, putFrame(puts))), 'written');
    const range = { first: NONE, end: NONE, reverse: false, keysOnly: false, pageBytes: 1_000, limit: 1 };
    const open = encodeScanRequest({ linearizable: true, minRevision: 0, snapshot: SNAPSHOT.open, ...range });
    const forgetful = new Client(sim, to);
    for (let n = 0; n < 4; n += 1) forgetful.send(open);
    const refused = 'ERAFT_OVERLOADED';
    assert.deepEqual([...(await forgetful.answered())].sort(), [refused, refused, 'page', 'page']);
    const other = new Client(sim, to);
    other.send(open);
    assert.deepEqual(await other.answered(), ['page']);
    sim.run(60_000); // The read snapshots are idle, but their clients are still connected.
    for (const client of [forgetful, other]) {
      client.send(encodeScanRequest({ linearizable: true, minRevision: 0, snapshot: client.view, ...range }));
      assert.equal((await client.answered()).at(-1), 'page');
    }
    forgetful.alive = false;
    sim.run(1_000);
    const next = new Client(sim, to);
    next.send(open);
    assert.deepEqual(await next.answered(), ['page']);
    assert.equal(sim.node(leader).metrics().storage?.storeViews, 2);
  });
}

test('large forwarded responses are throttled by the peer connection, and none is lost', async () => {
  await using sim = await Simulation.start({ seed: 311 });
  const leader = sim.untilLeader();
  const value = new Uint8Array(LIMITS.valueBytesMax);
  assert.equal(codeOf(new Asker(sim).ask(leader, putFrame([{ key: 'large', value }]))), 'written');
  sim.hub.faultModel = () => ({ delays: [50], inOrder: true });
  const client = new Client(sim, sim.ids.find((id) => id !== leader) ?? 0);
  for (let n = 0; n < 128; n += 1) client.send(readFrame(['large']));
  assert.deepEqual(new Set(await client.answered()), new Set(['values']));
});
