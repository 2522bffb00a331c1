// Request handling in the key-value service: forwarding, batching, deadlines, admission control and malformed frames.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { encodeHello } from '../../ts/proto/control-frames.js';
import { FRAME, encodeFrame } from '../../ts/proto/frame.js';
import { encodeScanRequest, SNAPSHOT } from '../../ts/proto/scan-frames.js';
import { assertMentions } from '../support/messages.js';
import { codeOf, putFrame, readAnswer, readFrame } from '../support/simulated/frames.js';
import { Asker, Simulation } from '../support/simulated/simulation.js';

test('a follower forwards writes and reads, and sends the leader hint only once', async () => {
  await using sim = await Simulation.start({ seed: 201 });
  const leader = sim.untilLeader();
  const follower = sim.ids.find((id) => id !== leader) ?? 0;
  const asker = new Asker(sim);
  for (let i = 0; i < 5; i++)
    assert.equal(codeOf(asker.ask(follower, putFrame([{ key: 'a', value: `${i}` }]))), 'written');
  assert.equal(codeOf(asker.ask(follower, readFrame(['a']))), 'values');
  assert.deepEqual(asker.others, [FRAME.leader]);
  assert.equal(sim.node(follower).metrics().forwarded, 6);
  assert.equal(sim.node(leader).metrics().forwardsReceived, 6);
  assert.equal(sim.node(leader).metrics().proposalsInFlight, 0);
});

test('writes that arrive in one turn share one log entry, and their responses arrive in order', async () => {
  await using sim = await Simulation.start({ seed: 202 });
  const leader = sim.untilLeader();
  sim.run(1_000);
  const asker = new Asker(sim);
  const before = sim.node(leader).metrics();
  const requests = Array.from({ length: 50 }, (_, i) => asker.send(leader, putFrame([{ key: 'a', value: `${i}` }])));
  sim.until(() => asker.answers.size === 50, 'all responses');
  const after = sim.node(leader).metrics();
  assert.equal(after.proposals - before.proposals, 1);
  assert.equal(after.proposedCommands - before.proposedCommands, 50);
  assert.deepEqual([...asker.answers.keys()], requests);
  const revisions = requests.map((r) => asker.answers.get(r)).map((a) => (a?.kind === 'written' ? a.revision : -1));
  assert.deepEqual(
    revisions,
    revisions.map((_, i) => (revisions[0] ?? 0) + i),
  );
});

test('a stale read with minRevision waits until the follower has that revision, or times out', async () => {
  await using sim = await Simulation.start({ seed: 203 });
  const leader = sim.untilLeader();
  const follower = sim.ids.find((id) => id !== leader) ?? 0;
  const asker = new Asker(sim);
  const written = asker.ask(leader, putFrame([{ key: 'a', value: '1' }]));
  const revision = written.kind === 'written' ? written.revision : 0;
  const answer = asker.ask(follower, readFrame(['a'], { stale: true, minRevision: revision }));
  assert.deepEqual(answer.kind === 'values' && answer.values, ['1']);
  const never = asker.ask(follower, readFrame(['a'], { stale: true, minRevision: revision + 100, deadlineMs: 300 }));
  assert.ok(never.kind === 'error' && never.error.code === 'ERAFT_READ_TIMEOUT');
  assertMentions(never.error.message, follower, revision + 100);
  assert.equal(sim.node(follower).metrics().readsWaiting, 0);
});

test('without a leader, a write waits until its deadline, and is not applied if it times out', async () => {
  await using sim = new Simulation({ seed: 204 });
  await sim.start(1);
  const asker = new Asker(sim);
  assert.equal(codeOf(asker.ask(1, putFrame([{ key: 'a', value: '1' }], { deadlineMs: 500 }))), 'ERAFT_UNAVAILABLE');
  assert.equal(codeOf(asker.ask(1, readFrame(['a'], { deadlineMs: 500 }))), 'ERAFT_READ_TIMEOUT');
  const patient = asker.send(1, putFrame([{ key: 'a', value: '2' }], { deadlineMs: 60_000 }));
  await sim.start(2);
  await sim.start(3);
  sim.until(() => asker.answers.has(patient), 'the response to the write with the long deadline');
  assert.equal(asker.answers.get(patient)?.kind, 'written');
  sim.run(1_000);
  const answer = asker.ask(sim.untilLeader(), readFrame(['a']));
  assert.deepEqual(answer.kind === 'values' && answer.values, ['2'], 'the rejected write must not be applied');
});

test('a proposed write that cannot commit before its deadline fails with ERAFT_TIMEOUT', async () => {
  await using sim = await Simulation.start({ seed: 205 });
  const leader = sim.untilLeader();
  const asker = new Asker(sim);
  sim.run(200);
  sim.hub.partition(...sim.ids.map((id) => [id]));
  const answer = asker.ask(leader, putFrame([{ key: 'a', value: '1' }], { deadlineMs: 100 }));
  assert.equal(codeOf(answer), 'ERAFT_TIMEOUT');
});

test('when the connection to the leader breaks, a forwarded write has an unknown outcome and a read is retryable', async () => {
  await using sim = await Simulation.start({ seed: 206 });
  const leader = sim.untilLeader();
  const follower = sim.ids.find((id) => id !== leader) ?? 0;
  const asker = new Asker(sim);
  const write = asker.send(follower, putFrame([{ key: 'a', value: '1' }]));
  const read = asker.send(follower, readFrame(['a']));
  sim.hub.disconnect(leader, follower);
  sim.run(1);
  const codes = [write, read].map((r) => asker.answers.get(r)).map((a) => (a === undefined ? '' : codeOf(a)));
  assert.deepEqual(codes, ['ERAFT_OUTCOME_UNKNOWN', 'ERAFT_UNAVAILABLE']);
});

test('requests over a limit are rejected with ERAFT_OVERLOADED and consume no capacity', async () => {
  const limits = { proposalFramesMax: 3, readFramesMax: 2, waitingFramesMax: 2, forwardFramesMax: 2 };
  await using sim = await Simulation.start({ seed: 207, options: { limits } });
  const leader = sim.untilLeader();
  const follower = sim.ids.find((id) => id !== leader) ?? 0;
  const asker = new Asker(sim);
  const codes = (requests: number[]): string[] => {
    sim.until(() => requests.every((r) => asker.answers.has(r)), 'answers');
    return requests.map((r) => asker.answers.get(r)).map((a) => (a === undefined ? '' : codeOf(a)));
  };
  const over = 'ERAFT_OVERLOADED';
  const put = (): Buffer => putFrame([{ key: 'a', value: '1' }]);
  assert.deepEqual(codes([1, 2, 3, 4].map(() => asker.send(leader, put()))), ['written', 'written', 'written', over]);
  assert.deepEqual(codes([1, 2, 3].map(() => asker.send(leader, readFrame(['a'])))), ['values', 'values', over]);
  assert.deepEqual(codes([1, 2, 3].map(() => asker.send(follower, put()))), ['written', 'written', over]);
  assert.deepEqual(codes([1, 2, 3].map(() => asker.send(leader, put()))), ['written', 'written', 'written']);
  assert.equal(sim.node(leader).metrics().rejected.ERAFT_OVERLOADED, 2);
});

test('a client that disconnects before its response releases its capacity for other clients', async () => {
  const limits = { readFramesMax: 1, waitingFramesMax: 1, forwardFramesMax: 1 };
  await using sim = await Simulation.start({ seed: 210, options: { limits } });
  const leader = sim.untilLeader();
  const asker = new Asker(sim);
  const { revision } = asker.ask(leader, putFrame([{ key: 'a', value: '1' }])) as { revision: number };
  const askAndGo = (frame: Uint8Array): void => {
    const from = { alive: true, reply: () => assert.fail('sent a response to a disconnected client') };
    sim.node(leader).service.handle(frame, from);
    from.alive = false;
  };
  const none = new Uint8Array(0);
  const range = { first: none, end: none, reverse: false, keysOnly: false, pageBytes: 1_000, limit: 1 };
  const frames = {
    scan: encodeScanRequest({ linearizable: true, minRevision: 0, snapshot: SNAPSHOT.none, ...range }),
    'stale scan': encodeScanRequest({ linearizable: false, minRevision: 0, snapshot: SNAPSHOT.none, ...range }),
    read: readFrame(['a']),
    'read of an unapplied revision': readFrame(['a'], { stale: true, minRevision: revision + 1_000 }),
    write: putFrame([{ key: 'b', value: '1' }]),
  };
  for (const [what, frame] of Object.entries(frames)) {
    askAndGo(frame);
    sim.run(100);
    assert.equal(codeOf(asker.ask(leader, readFrame(['a']))), 'values', what);
  }
  sim.hub.partition(...sim.ids.map((id) => [id]));
  sim.run(3_000); // The leader steps down, so the next request waits for a new leader.
  askAndGo(readFrame(['a'], { deadlineMs: 500 }));
  sim.run(1_000);
  sim.hub.heal();
  sim.untilLeader();
  for (const frame of [putFrame([{ key: 'b', value: '2' }]), readFrame(['a'])]) {
    assert.notEqual(codeOf(asker.ask(leader, frame)), 'ERAFT_OVERLOADED');
  }
});

test('each malformed frame gets the matching error code, and valid requests are still served', async () => {
  await using sim = await Simulation.start({ seed: 208, ids: [1] });
  sim.untilLeader();
  const asker = new Asker(sim);
  const { service } = sim.node(1);
  const replies: string[] = [];
  const from = { alive: true, reply: (frame: Uint8Array) => void replies.push(codeOf(readAnswer(frame))) };
  const frames: Uint8Array[] = [
    new Uint8Array(0),
    new Uint8Array(15),
    Uint8Array.of(99, 0, 0, 0, 1, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0),
    Uint8Array.of(2, 1, 0, 0, 1, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0),
    encodeFrame(FRAME.write, 1, 1, 0, new Uint8Array(64)),
    encodeFrame(FRAME.read, 1, 1, 0, Buffer.alloc(64, 0xff)),
    encodeFrame(FRAME.scan, 1, 1, 0, Buffer.alloc(3)),
    encodeFrame(FRAME.hello, 1, 1, 0, Buffer.alloc(9, 7)),
    encodeHello({ versionMin: 9, versionMax: 9, features: 0n, cluster: '', client: '' }),
    encodeHello({ versionMin: 1, versionMax: 1, features: 0n, cluster: 'f'.repeat(32), client: '' }),
    new Uint8Array(5 * 1024 * 1024),
    putFrame([{ key: '', value: 'x' }]),
    putFrame([{ key: 'k'.repeat(5000), value: 'x' }]),
    putFrame([{ key: 'k', value: Buffer.alloc(1024 * 1024 + 1) }]),
  ];
  for (const frame of frames) service.handle(frame, from);
  assert.equal(codeOf(asker.ask(1, putFrame([{ key: 'a', value: '1' }]))), 'written');
  const bad = 'ERAFT_BAD_REQUEST';
  assert.deepEqual(replies, [
    ...[bad, bad, bad, bad, bad, bad, bad, bad],
    ...[
      'ERAFT_VERSION',
      'ERAFT_WRONG_CLUSTER',
      'ERAFT_FRAME_TOO_LARGE',
      'ERAFT_KEY_EMPTY',
      'ERAFT_KEY_TOO_LARGE',
      'ERAFT_VALUE_TOO_LARGE',
    ],
  ]);
});

test('a follower forwards a scan, and a scan of an unknown read snapshot fails with ERAFT_SNAPSHOT_LOST', async () => {
  await using sim = await Simulation.start({ seed: 209 });
  const leader = sim.untilLeader();
  const follower = sim.ids.find((id) => id !== leader) ?? 0;
  const asker = new Asker(sim);
  asker.ask(leader, putFrame(['a', 'b', 'c'].map((key) => ({ key, value: key }))));
  const none = new Uint8Array(0);
  const ask = {
    linearizable: true,
    minRevision: 0,
    first: none,
    end: none,
    reverse: false,
    keysOnly: false,
    pageBytes: 0,
  };
  const first = asker.ask(follower, Buffer.from(encodeScanRequest({ ...ask, limit: 1, pageBytes: 1000, snapshot: 1 })));
  assert.deepEqual(first, { kind: 'other', frame: FRAME.scanPage });
  const lost = asker.ask(
    follower,
    Buffer.from(encodeScanRequest({ ...ask, limit: 1, pageBytes: 1000, snapshot: 12345 })),
  );
  assert.equal(codeOf(lost), 'ERAFT_SNAPSHOT_LOST');
});

test('the cluster status lists every node, and marks a crashed node as unreachable', async () => {
  await using sim = await Simulation.start({ seed: 210 });
  const leader = sim.untilLeader();
  const down = sim.ids.find((id) => id !== leader) ?? 0;
  sim.run(1_000);
  await sim.crash(down);
  let roles: string[] = [];
  void sim
    .node(leader)
    .service.clusterStatus(500)
    .then(({ nodes }) => {
      roles = nodes.map((r) => r.role);
    });
  for (let i = 0; i < 100 && roles.length === 0; i++) {
    sim.run(10);
    await Promise.resolve();
    await new Promise((done) => setImmediate(done));
  }
  const expected = sim.ids.map((id) => (id === leader ? 'leader' : id === down ? 'unreachable' : 'follower'));
  assert.deepEqual(roles, expected);
});
