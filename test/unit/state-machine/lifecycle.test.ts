// Faults that users of other Raft libraries have reported around closing, snapshots and leadership.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import { Fixture } from '../../support/state-machine/fixture.js';
import { createGate, ListStateMachine } from '../../support/state-machine/state-machines.js';

test('close ends a running snapshot and the leadership before it resolves', async () => {
  await using fixture = new Fixture();
  const [stateMachine, started, events] = [new ListStateMachine(), createGate(), [] as string[]];
  stateMachine.snapshot = async function* () {
    started.open();
    try {
      for (;;) yield await setImmediate('');
    } finally {
      events.push('snapshot ended');
    }
  };
  const node = await fixture.open('a', { stateMachine, snapshotAfterBytes: 1 });
  await Promise.all([node.ready(), node.propose('a'), started.opened]);
  await node.on('state', (role) => events.push(role)).close();
  assert.deepEqual([events, node.leader], [['follower', 'snapshot ended'], undefined]);
});

test('a snapshot method that returns a rejected promise causes a TypeError, and no unhandled rejection', async () => {
  await using fixture = new Fixture();
  const stateMachine = Object.assign(new ListStateMachine(), { snapshot: async () => assert.fail() });
  const node = await fixture.open('a', { stateMachine });
  await node.propose('a');
  await assert.rejects(node.snapshot(), TypeError);
});

test('a restore that leaves its loop early fails', async () => {
  await using fixture = new Fixture();
  const node = await fixture.open('a');
  await Promise.all([node.propose('a'), node.propose('b')]);
  await node.snapshot();
  await node.close();
  const stateMachine = new ListStateMachine();
  stateMachine.restore = async (pieces) => {
    for await (const _ of pieces) break;
  };
  await assert.rejects(fixture.open('a', { stateMachine }), { code: 'ERAFT_CANNOT_APPLY' });
});
