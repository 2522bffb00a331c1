// Tests the public API of `ReplicatedStateMachine` with real directories and sockets.
//
// `fixture.open(name)` opens a node in the directory `name`, by default with a `ListStateMachine`: it appends each
// command to a list, `propose` returns the command's position in the list, and `query` returns the list.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type EraftError, ReplicatedStateMachine, Store } from '../../../ts/index.js';
import { COMMAND_BYTES_MAX } from '../../../ts/state-machine/batch.js';
import { goldenFile } from '../../support/golden.js';
import { goldenErrors } from '../../support/messages.js';
import { FAST_OPTIONS, Fixture, freeAddress } from '../../support/state-machine/fixture.js';
import { ListStateMachine, textOf } from '../../support/state-machine/state-machines.js';

const goldenError = goldenErrors(goldenFile(import.meta.url));

const STALE = { consistency: 'stale' } as const;

class ThrowingStateMachine extends ListStateMachine {
  override apply(commands: readonly Uint8Array[]): number[] {
    const results = super.apply(commands);
    if (commands.map(textOf).includes('poison')) throw new Error('ouch');
    return results;
  }
}

test('commands are applied in order, close() waits for them, and a reopen restores the snapshot and replays the journal', async () => {
  await using fixture = new Fixture();
  const node = await fixture.open('a');
  const items = [...Array.from({ length: 9_000 }, (_, i) => `é${i}`), '', 'x'.repeat(COMMAND_BYTES_MAX)];
  // Commands 7 and 5,007 have their own options, which must not change the order.
  const results = items.map((item, i) => node.propose(item, i % 5_000 === 7 ? { timeoutMs: 50_000 } : undefined));
  assert.deepEqual(await Promise.all(results), [...items.keys()]);
  await node.snapshot();
  const bytes = Buffer.from('last');
  const last = node.propose(bytes);
  // `propose` must have copied the buffer.
  bytes.fill(0);
  await node.close();
  assert.equal(await last, items.length);
  await assert.rejects(node.propose('late'), { code: 'ERAFT_CLOSED', outcome: 'not-applied' });

  const stateMachine = new ListStateMachine();
  const reopened = await fixture.open('a', { stateMachine });
  assert.deepEqual(await reopened.query(null), [...items, 'last']);
  // One snapshot was restored, and only the command 'last' was replayed.
  assert.deepEqual([stateMachine.restores, stateMachine.applied], [1, 1]);
});

test('a rejected call changes no state and does not affect other calls', async () => {
  await using fixture = new Fixture();
  const stateMachine = new ListStateMachine();
  const node = await fixture.open('a', { stateMachine });
  await Promise.all([
    node.propose('a'),
    assert.rejects(node.propose(7 as never), TypeError),
    assert.rejects(node.propose(new Uint8Array(COMMAND_BYTES_MAX + 1)), { code: 'ERAFT_VALUE_TOO_LARGE' }),
    assert.rejects(node.propose('no', { signal: AbortSignal.abort() }), { outcome: 'not-applied' }),
    node.propose('b'),
  ]);
  assert.deepEqual(await node.query(null, STALE), ['a', 'b']);
  stateMachine.query = () => assert.fail('no such thing');
  await assert.rejects(node.query(null), /no such thing/);
  assert.equal(await node.propose('c'), 2);
  await assert.rejects(fixture.open('b', { stateMachine }), goldenError('state machine used twice', TypeError));
  await assert.rejects(
    fixture.open('b', { stateMachine: ListStateMachine as never }),
    goldenError('class as the state machine', TypeError),
  );
  await assert.rejects(
    fixture.open('b', { snapshotAfterByte: 1 } as never),
    goldenError('misspelled option', 'ERAFT_CONFIG', { mentions: ['snapshotAfterBytes'] }),
  );
});

test('a leader whose apply() throws fails while the others continue, and rejoins after the bug is fixed', async () => {
  await using fixture = new Fixture();
  // Node 1 is the leader.
  const { one, two, peers } = await fixture.openCluster({ 1: new ThrowingStateMachine() });
  const failed = new Promise<EraftError>((resolve) => one.once('failed', resolve));
  await assert.rejects(one.propose('poison'), { code: 'ERAFT_FAILED', outcome: 'unknown', message: /ouch/ });
  assert.equal(((await failed).cause as EraftError).code, 'ERAFT_CANNOT_APPLY');
  await assert.rejects(one.query(null, STALE), { code: 'ERAFT_FAILED' });
  assert.equal(await two.propose('more'), 1);
  await one.close();
  const stillBuggy = fixture.open(1, { id: 1, peers, stateMachine: new ThrowingStateMachine() });
  await assert.rejects(
    stillBuggy.then((node) => node.ready().finally(() => node.close())),
    /ouch/,
  );
  assert.deepEqual(await (await fixture.open(1, { id: 1, peers })).query(null), ['poison', 'more']);
});

test('a joining node receives the state, replaces a member and can lead; unsafe recovery keeps its state', async () => {
  await using fixture = new Fixture();
  const { one, two, three, peers } = await fixture.openCluster();
  for (const node of [one, two, three]) {
    await node.propose(`from ${node.id}`);
    await node.snapshot();
  }
  const listen = await freeAddress();
  const four = await fixture.open(4, { peerListen: listen, join: peers[2] });
  await four.ready();
  assert.deepEqual(await four.query(null, STALE), ['from 1', 'from 2', 'from 3']);
  await two.cluster.replace(1, four.id);
  // Transfer leadership to node 4.
  await two.cluster.lead(four.id);
  const nodes = await four.cluster.remove(3, { force: true });
  assert.deepEqual(
    nodes.map(({ id, leader }) => `${id} ${leader}`),
    ['2 false', '4 true'],
  );
  assert.equal(await two.propose('more'), 3);

  await Promise.all([one, two, three, four].map((node) => node.close()));
  await ReplicatedStateMachine.recover({ dir: fixture.dir(4), confirm: () => true });
  assert.equal(await (await fixture.open(4, { peerListen: listen })).propose('alone'), 4);
});

test('a store and a replicated state machine cannot join each other or open the same data directory', async () => {
  await using fixture = new Fixture();
  const [storeAddress, stateMachineAddress, listen] = [await freeAddress(), await freeAddress(), await freeAddress()];
  const openStore = (name: string, extraOptions = {}) =>
    Store.open({ dir: fixture.dir(name), ...FAST_OPTIONS, ...extraOptions });
  await using store = await openStore('store', { peerListen: storeAddress });
  const stateMachineNode = await fixture.open('state-machine', { peerListen: stateMachineAddress });
  await Promise.all([
    assert.rejects(
      fixture.open('x', { peerListen: listen, join: storeAddress }),
      goldenError('state machine joins a store', 'ERAFT_WRONG_CLUSTER'),
    ),
    assert.rejects(openStore('y', { peerListen: listen, join: stateMachineAddress }), { code: 'ERAFT_WRONG_CLUSTER' }),
  ]);
  for (const node of [store, stateMachineNode]) {
    assert.equal((await node.cluster.nodes()).length, 1);
    await node.close();
  }
  for (const extraOptions of [{}, { peerListen: listen, join: storeAddress }]) {
    await assert.rejects(
      fixture.open('store', extraOptions),
      goldenError('state machine opens the directory of a store', 'ERAFT_DATA_MISMATCH'),
    );
    await assert.rejects(
      openStore('state-machine', extraOptions),
      goldenError('store opens the directory of a state machine', 'ERAFT_DATA_MISMATCH'),
    );
  }
});
