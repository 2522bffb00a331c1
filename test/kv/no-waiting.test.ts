// Nobody waits at a replica that cannot help: one that cannot send to the leader, or has made way for its disk.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { encodeChangeRequest } from '../../ts/proto/change-frames.js';
import { COMMAND, loneCommandFrame } from '../../ts/proto/command-batch.js';
import { encodeHello, FEATURE } from '../../ts/proto/control-frames.js';
import { FRAME, writeFrameHeader } from '../../ts/proto/frame.js';
import { codeOf, putFrame } from '../support/simulated/frames.js';
import { Asker, fillDisk, Simulation } from '../support/simulated/simulation.js';

/** No request here ends because it is late. */
const deadlineMs = 600_000;
const OPEN = new Uint8Array(0);

function codeAt(asker: Asker, request: number): string {
  const answer = asker.answers.get(request);
  return answer === undefined ? 'none' : codeOf(answer);
}

function watchFrame(): Buffer {
  const keys = { first: Buffer.from('x'), end: Buffer.from('y'), unsent: OPEN, kinds: 0xff, keysOnly: false };
  const request = { ...keys, cluster: '', group: 1, position: 0, pageBytes: 1_024, waits: true };
  const frame = Buffer.from(encodeChangeRequest(request));
  writeFrameHeader(frame, 0, FRAME.watch, 1, 1, deadlineMs);
  return frame;
}

/** As over TCP, where each direction has its own connection: `from` has none to `to`, and still hears it. */
function mute(sim: Simulation, from: number, to: number): void {
  sim.hub.cut(from, to);
  const network = sim.process(from).endpoint ?? assert.fail('it is down');
  const connected = network.connected.bind(network);
  network.connected = (id) => id !== to && connected(id);
  // The hub delivers nothing without a connection.
  const { onSend } = sim.hub;
  sim.hub.onSend = (sender, receiver, frame) => {
    onSend?.(sender, receiver, frame);
    if (sender !== to || receiver !== from) return;
    sim.time.at(sim.time.now() + 1, () => network.receiver.poll(() => network.arrive(to, frame)));
  };
}

test('watchers are sent away from a replica that hears its leader and cannot send to it', async () => {
  await using sim = await Simulation.start({ seed: 1 });
  const asker = new Asker(sim);
  const leader = sim.untilLeader();
  const follower = (leader % 3) + 1;
  asker.ask(leader, Buffer.from(loneCommandFrame(1, COMMAND.keep, Buffer.from('x'))));
  sim.run(1_000);
  const watch = asker.send(follower, watchFrame());
  sim.run(5_000);
  assert.equal(codeAt(asker, watch), 'none');
  mute(sim, follower, leader);
  sim.run(3_000);
  assert.equal(sim.process(follower).raft?.leader, leader, 'it still hears its leader');
  assert.equal(codeAt(asker, watch), 'ERAFT_NOT_LEADER');
});

test('a former leader passes on for its heir only while it reaches it', async () => {
  await using sim = await Simulation.start({ seed: 2 });
  const old = sim.untilLeader();
  sim.run(1_000);
  // A client that knows other ways, as a node that forwards does.
  const asker = new Asker(sim);
  const hello = { versionMin: 1, versionMax: 1, features: FEATURE.direct, cluster: '', client: '' };
  sim.node(old).service.handle(encodeHello(hello), asker);
  sim.process(old).raft?.handOver();
  sim.process(old).host?.wake();
  sim.run(100);
  const put = (): Buffer => putFrame([{ key: 'k', value: 'v' }], { deadlineMs });
  assert.notEqual(sim.leader(), old);
  assert.equal(codeOf(asker.ask(old, put())), 'written');
  mute(sim, old, sim.leader());
  assert.equal(codeAt(asker, asker.send(old, put())), 'ERAFT_NOT_LEADER');
});

test('a committed write does not wait at a leader that makes way for its disk', async () => {
  await using sim = await Simulation.start({ seed: 3 });
  const asker = new Asker(sim);
  const old = sim.untilLeader();
  sim.run(1_000);
  const machine = sim.process(old).storage?.machine ?? assert.fail('it is down');
  const { results, evaluate, evaluated } = machine;
  machine.results = () => 0; // the apply thread is stuck at the disk
  machine.evaluated = () => 0;
  machine.evaluate = (group, to) => evaluate.call(machine, group, to) && false;
  const write = asker.send(old, putFrame([{ key: 'k', value: 'v' }], { deadlineMs }));
  sim.run(100);
  assert.equal(codeAt(asker, write), 'none');
  fillDisk(sim, old);
  sim.run(1_000);
  assert.notEqual(sim.leader(), old);
  assert.equal(codeAt(asker, write), 'ERAFT_OUTCOME_UNKNOWN');
  Object.assign(machine, { results, evaluate, evaluated });
});
