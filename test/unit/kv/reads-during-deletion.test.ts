// Linearizable reads while a committed range deletion has not been applied yet. The tests pause the leader's applier to
// stand for a deletion that takes long.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { LINEARIZABLE_PROBE, revisionProbeFrame } from '../../../ts/kv/revision-probe.js';
import { COMMAND, encodeSingleCommand } from '../../../ts/proto/command-batch.js';
import { FRAME_HEADER_BYTES, META_GROUP } from '../../../ts/proto/frame.js';
import { encodeEventsWrite } from '../../../ts/proto/system-frames.js';
import { errorCodeOrKind, putFrame, readFrame } from '../../support/simulated/frames.js';
import { pauseApply, replicaOn } from '../../support/simulated/shards.js';
import { FrameClient, Simulation } from '../../support/simulated/simulation.js';

/** Stores the keys a to d, and commits the deletion of the range [b, d) without applying it. */
function startDeletion(sim: Simulation, ttlMsOfA = 0) {
  const leader = sim.waitForLeader();
  const client = new FrameClient(sim);
  /** Returns a function that gives the values that were read, the error code, or 'waiting'. */
  const send = (frame: Buffer) => {
    const request = client.send(leader, frame);
    sim.run(300);
    return () => {
      const response = client.responses.get(request);
      if (response === undefined) return 'waiting';
      return response.kind === 'values' ? response.values : errorCodeOrKind(response);
    };
  };
  send(putFrame([...'bcd'].map((key) => ({ key, value: 'old' }))));
  send(encodeSingleCommand(META_GROUP, COMMAND.put, 'a', Buffer.from('old'), { ttlMs: ttlMsOfA }));
  send(readFrame(['a'])); // makes the leader apply the puts
  const resumeApply = pauseApply(sim, leader, META_GROUP);
  send(encodeSingleCommand(META_GROUP, COMMAND.deleteRange, 'b', Buffer.from('d')));
  const finishDeletion = (): void => {
    resumeApply();
    sim.run(300);
  };
  return { leader, send, finishDeletion };
}

test('a read outside a range that is being deleted does not wait, even behind a read inside it', async () => {
  await using sim = await Simulation.start({ seed: 1 });
  const { send, finishDeletion } = startDeletion(sim);
  const inside = send(readFrame(['a', 'b']));
  assert.deepEqual(send(readFrame(['a', 'd']))(), ['old', 'old']);
  assert.equal(inside(), 'waiting');
  finishDeletion();
  assert.deepEqual(inside(), ['old', undefined]);
});

test('a read does not wait for a write to the event log, such as the event of an earlier deletion', async () => {
  await using sim = await Simulation.start({ seed: 12 });
  const { leader, send, finishDeletion } = startDeletion(sim);
  const frame = encodeEventsWrite('1'.padStart(24, '0'), 'c{"timeMs":1,"type":"crash","message":""}');
  sim.kvNode(leader).service.handle(frame, { alive: true, isInternal: true, reply: () => undefined });
  sim.run(300);
  assert.deepEqual(send(readFrame(['a']))(), ['old']);
  finishDeletion();
});

test('a read waits for a write of its key that follows the deletion', async () => {
  await using sim = await Simulation.start({ seed: 2 });
  const { send, finishDeletion } = startDeletion(sim);
  assert.deepEqual(send(readFrame(['a']))(), ['old']);
  send(putFrame([{ key: 'a', value: 'new' }]));
  const read = send(readFrame(['a']));
  assert.deepEqual(send(readFrame(['d']))(), ['old']);
  finishDeletion();
  assert.deepEqual(read(), ['new']);
});

test('lock commands that follow the deletion delay only the reads of their key', async () => {
  await using sim = await Simulation.start({ seed: 13 });
  const { send, finishDeletion } = startDeletion(sim);
  const requestId = Buffer.alloc(16, 1);
  send(encodeSingleCommand(META_GROUP, COMMAND.lock, 'l', requestId, { ttlMs: 60_000 }));
  send(encodeSingleCommand(META_GROUP, COMMAND.renew, 'l', requestId, { ttlMs: 60_000 }));
  send(encodeSingleCommand(META_GROUP, COMMAND.unlock, 'l', requestId));
  assert.equal(send(readFrame(['l']))(), 'waiting');
  assert.deepEqual(send(readFrame(['a']))(), ['old']);
  finishDeletion();
});

test('a read waits for a command that changes keys which it does not name', async () => {
  await using sim = await Simulation.start({ seed: 3 });
  const { send, finishDeletion } = startDeletion(sim);
  send(encodeSingleCommand(META_GROUP, COMMAND.journal, 'j', Buffer.from('first')));
  const read = send(readFrame(['j\0\0\0\0\0\0\0\x01']));
  finishDeletion();
  assert.deepEqual(read(), ['first']);
});

test('a read does not return a key that has expired during the deletion', async () => {
  await using sim = await Simulation.start({ seed: 4 });
  const { leader, send, finishDeletion } = startDeletion(sim, /* ttlMsOfA */ 2_000);
  sim.run(2_000);
  send(putFrame([{ key: 'z', value: 'advances log time' }]));
  const lastIndex = sim.node(leader).raft?.lastIndex;
  const read = send(readFrame(['a']));
  // A read that had seen the key would have been withheld, and would have written an entry to expire it.
  assert.equal(sim.node(leader).raft?.lastIndex, lastIndex);
  finishDeletion();
  assert.deepEqual(read(), [undefined]);
});

test('a malformed read is rejected after the deletion', async () => {
  await using sim = await Simulation.start({ seed: 5 });
  const { send, finishDeletion } = startDeletion(sim);
  const frame = readFrame(['a']);
  frame.writeUInt32LE(1_000, frame.length - 9); // the length of the key
  const read = send(frame);
  finishDeletion();
  assert.equal(read(), 'ERAFT_BAD_REQUEST');
});

test('a read waits for a write that only the storage engine can decode', async () => {
  await using sim = await Simulation.start({ seed: 6 });
  const { send, finishDeletion } = startDeletion(sim);
  const frame = putFrame([{ key: 'a', value: 'new' }]);
  frame.writeUInt16LE(40, FRAME_HEADER_BYTES + 6); // a table size that leaves out the last field
  send(frame);
  const read = send(readFrame(['a']));
  finishDeletion();
  assert.deepEqual(read(), ['new']);
});

test('reads proceed beside large unapplied writes, and wait once those exceed 1 MiB', async () => {
  await using sim = await Simulation.start({ seed: 7 });
  const { send, finishDeletion } = startDeletion(sim);
  const largePut = () => putFrame([{ key: 'large', value: 'x'.repeat(600_000) }]);
  send(putFrame([{ key: 'a', value: 'new' }]));
  send(largePut());
  const written = send(readFrame(['a']));
  assert.deepEqual(send(readFrame(['d']))(), ['old']);
  send(largePut());
  const beyondLimit = send(readFrame(['d']));
  assert.equal(beyondLimit(), 'waiting');
  finishDeletion();
  assert.deepEqual([written(), beyondLimit()], [['new'], ['old']]);
});

test('a read waits for a deletion whose range has no end', async () => {
  await using sim = await Simulation.start({ seed: 8 });
  const { send, finishDeletion } = startDeletion(sim);
  send(encodeSingleCommand(META_GROUP, COMMAND.deleteRange, 'c'));
  const read = send(readFrame(['d']));
  finishDeletion();
  assert.deepEqual(read(), [undefined]);
});

test('a scan waits for the deletion, and then gets its response', async () => {
  await using sim = await Simulation.start({ seed: 9 });
  const { send, finishDeletion } = startDeletion(sim);
  const range = { first: Buffer.from('a'), end: Buffer.from('z') };
  const scan = send(Buffer.from(revisionProbeFrame(META_GROUP, range, LINEARIZABLE_PROBE, /* deadlineMs */ 5_000)));
  assert.equal(scan(), 'waiting');
  finishDeletion();
  assert.equal(scan(), 'other'); // `FrameClient` does not decode scan pages
});

test('a read that waits for the deletion is rejected when the leader steps down', async () => {
  await using sim = await Simulation.start({ seed: 10 });
  const { leader, send } = startDeletion(sim);
  const read = send(readFrame(['b']));
  replicaOn(sim, leader, META_GROUP)?.inspect().raft.transferLeadership();
  sim.run(1_000);
  assert.equal(read(), 'ERAFT_NOT_LEADER');
});

test('a read does not return a key that a jump of the wall clocks has expired during the deletion', async () => {
  await using sim = await Simulation.start({ seed: 11 });
  const { send, finishDeletion } = startDeletion(sim, /* ttlMsOfA */ 600_000);
  for (const id of sim.ids) sim.node(id).wallClock.errorMs = 3_600_000;
  sim.run(3_000); // the leader commits an entry that adds the hour to TTL time
  const read = send(readFrame(['a']));
  finishDeletion();
  assert.deepEqual(read(), [undefined]);
});
