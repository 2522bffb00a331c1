// Requests fail promptly on a node that cannot serve them: a node that cannot send to the leader, or a leader that
// stepped down because of its disk.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { encodeChangeRequest } from '../../../ts/proto/change-frames.js';
import { COMMAND, encodeSingleCommand } from '../../../ts/proto/command-batch.js';
import { encodeHello, FEATURE } from '../../../ts/proto/connection-frames.js';
import { FRAME, writeFrameHeader } from '../../../ts/proto/frame.js';
import { errorCodeOrKind, putFrame } from '../../support/simulated/frames.js';
import { FrameClient, fillDisk, Simulation } from '../../support/simulated/simulation.js';

/** Long enough that no request in these tests times out. */
const deadlineMs = 600_000;

/** Returns the error code or the kind of the response to `request`, or 'none' if there is no response yet. */
function responseCode(client: FrameClient, request: number): string {
  const response = client.responses.get(request);
  return response === undefined ? 'none' : errorCodeOrKind(response);
}

/** Encodes a watch request that waits for the next change to a key in the range [x, y). */
function watchFrame(): Buffer {
  const keys = {
    first: Buffer.from('x'),
    end: Buffer.from('y'),
    kinds: 0xff, // All kinds of changes.
    keysOnly: false,
  };
  const request = { ...keys, group: 1, position: 0, pageBytes: 1_024, longPoll: true };
  const frame = Buffer.from(encodeChangeRequest(request));
  writeFrameHeader(frame, /* offset */ 0, FRAME.watch, /* group */ 1, /* requestId */ 1, deadlineMs);
  return frame;
}

/**
 * Breaks the connection from `from` to `to`, while `from` still receives from `to`. This can happen over TCP, where
 * each direction has its own connection.
 */
function disconnectOneWay(sim: Simulation, from: number, to: number): void {
  sim.hub.partitionOneWay(from, to);
  const endpoint = sim.node(from).endpoint ?? assert.fail('the node is down');
  const connected = endpoint.connected.bind(endpoint);
  endpoint.connected = (id) => id !== to && connected(id);
  // The simulated network (`hub`) has one connection for both directions, and delivers nothing without it. So deliver
  // the frames from `to` to `from` here.
  const { onSend } = sim.hub;
  sim.hub.onSend = (sender, receiver, frame) => {
    onSend?.(sender, receiver, frame);
    if (sender !== to || receiver !== from) return;
    // `poll` runs its callback at once, unless the process is paused.
    sim.time.at(sim.time.now() + 1, () => endpoint.eventLoop.poll(() => endpoint.receive(to, frame)));
  };
}

test('a watch fails with ERAFT_NOT_LEADER on a follower that receives from the leader but cannot send to it', async () => {
  await using sim = await Simulation.start({ seed: 1 });
  const client = new FrameClient(sim);
  const leader = sim.waitForLeader();
  const follower = (leader % 3) + 1;
  // Make group 1 record its changes, which a watch requires.
  client.call(leader, Buffer.from(encodeSingleCommand(1, COMMAND.retainChanges, Buffer.from('x'))));
  sim.run(1_000);
  const watch = client.send(follower, watchFrame());
  sim.run(5_000);
  assert.equal(responseCode(client, watch), 'none');
  disconnectOneWay(sim, follower, leader);
  sim.run(3_000);
  assert.equal(sim.node(follower).raft?.leader, leader, 'the follower must still know its leader');
  assert.equal(responseCode(client, watch), 'ERAFT_NOT_LEADER');
});

test('a former leader forwards requests to the transferee only while it is connected to it', async () => {
  await using sim = await Simulation.start({ seed: 2 });
  const oldLeader = sim.waitForLeader();
  sim.run(1_000);
  // With `FEATURE.direct`, the client declares that it can connect to the leader itself. A node forwards such a
  // client's requests only if it has just transferred its leadership.
  const client = new FrameClient(sim);
  const hello = { versionMin: 2, versionMax: 2, features: FEATURE.direct, client: '' };
  sim.kvNode(oldLeader).service.handle(encodeHello(hello), client);
  sim.node(oldLeader).raft?.transferLeadership();
  // Makes the node send the messages that its Raft core has just produced.
  sim.node(oldLeader).multiRaft?.requestControlTurn();
  sim.run(100);
  const put = (): Buffer => putFrame([{ key: 'k', value: 'v' }], { deadlineMs });
  assert.notEqual(sim.leader(), oldLeader);
  assert.equal(errorCodeOrKind(client.call(oldLeader, put())), 'written');
  disconnectOneWay(sim, oldLeader, sim.leader());
  assert.equal(responseCode(client, client.send(oldLeader, put())), 'ERAFT_NOT_LEADER');
});

test('a committed but unapplied write fails with an unknown outcome when the leader steps down for a full disk', async () => {
  await using sim = await Simulation.start({ seed: 3 });
  const client = new FrameClient(sim);
  const oldLeader = sim.waitForLeader();
  sim.run(1_000);
  const stateMachine = sim.node(oldLeader).storage?.stateMachine ?? assert.fail('the node is down');
  // The stubs below hide all progress from the node: it gets zero bytes of results, and sees no entry as executed.
  const { takeResults, execute, executedIndex } = stateMachine;
  stateMachine.takeResults = () => ({ kind: 'written', bytes: 0 }); // Simulates an apply thread that is blocked on the disk.
  stateMachine.executedIndex = () => 0;
  // Executes the entries but returns false, which means that the work was queued and has not finished.
  stateMachine.execute = (group, to) => execute.call(stateMachine, group, to) && false;
  const write = client.send(oldLeader, putFrame([{ key: 'k', value: 'v' }], { deadlineMs }));
  sim.run(100);
  assert.equal(responseCode(client, write), 'none');
  fillDisk(sim, oldLeader);
  sim.run(1_000);
  assert.notEqual(sim.leader(), oldLeader);
  assert.equal(responseCode(client, write), 'ERAFT_OUTCOME_UNKNOWN');
  Object.assign(stateMachine, { takeResults, execute, executedIndex });
});
