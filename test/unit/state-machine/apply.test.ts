// How commands reach `apply`: their positions, their division into calls, and what happens between the calls.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { TimedApplyPacer } from '../../../ts/state-machine/apply-pacer.js';
import { VirtualClock } from '../../support/client/virtual-clock.js';
import { Fixture } from '../../support/state-machine/fixture.js';
import { ListStateMachine } from '../../support/state-machine/state-machines.js';

const COMMANDS = Array.from({ length: 300 }, (_, i) => String(i));

/** Takes at least a millisecond for each command. */
class SlowList extends ListStateMachine {
  mostInOneTurn = 0;
  #inThisTurn = 0;

  override apply(commands: readonly Uint8Array[], firstPosition?: number): number[] {
    assert.equal(firstPosition, this.items.length + 1);
    setImmediate(() => {
      this.#inThisTurn = 0;
    });
    this.#inThisTurn += commands.length;
    this.mostInOneTurn = Math.max(this.mostInOneTurn, this.#inThisTurn);
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, commands.length);
    return super.apply(commands);
  }
}

test('the size of a call follows the cost of its commands, but not its fixed cost', () => {
  // A call has at most 64 commands. It is sized to take 10 ms, or twice its fixed cost if that is longer.
  for (const [fixedMs, commandMs, expected] of [
    [0, 0, 64],
    [0, 1, 10],
    [0, 200, 1],
    [70, 0.01, 64],
  ] as const) {
    const pacer = new TimedApplyPacer(new VirtualClock());
    for (let i = 0; i < 20; i++) void pacer.afterCall(pacer.nextCallSize(), fixedMs + commandMs * pacer.nextCallSize());
    assert.equal(pacer.nextCallSize(), expected);
  }
});

test('a slow batch takes many turns, also in a replay, and positions continue after a snapshot', async () => {
  await using fixture = new Fixture();
  const [first, second] = [new SlowList(), new SlowList()];
  const node = await fixture.open('a', { stateMachine: first });
  await Promise.all([node.propose('a'), node.propose('b')]);
  await node.snapshot();
  const results = await Promise.all(COMMANDS.map((command) => node.propose(command)));
  assert.deepEqual(
    results,
    COMMANDS.map((_, i) => i + 2),
  );
  await node.close();
  await fixture.open('a', { stateMachine: second });
  assert.deepEqual(second.items, ['a', 'b', ...COMMANDS]);
  assert.ok(Math.max(first.mostInOneTurn, second.mostInOneTurn) < 100);
});

test('commands are applied while an array of strings is written, and do not change that snapshot', async () => {
  await using fixture = new Fixture();
  const stateMachine = new ListStateMachine();
  const node = await fixture.open('a', { stateMachine });
  await Promise.all(Array.from({ length: 20 }, () => node.propose('x'.repeat(1_000_000))));
  const applied = new Promise((resolve) => {
    stateMachine.snapshot = () => {
      queueMicrotask(() => {
        stateMachine.items.length = 0; // This would truncate the snapshot, if the node had not copied the array.
        resolve(node.propose('during'));
      });
      return stateMachine.items;
    };
  });
  await Promise.all([node.snapshot(), applied]);
  await node.close();
  assert.equal((await (await fixture.open('a')).query(null)).indexOf('during'), 20);
});

test('a node is told that it leads only after it has applied all earlier commands', async () => {
  await using fixture = new Fixture();
  const slow = new SlowList();
  const { one, two } = await fixture.openCluster({ 2: slow });
  const counts = Promise.all([
    new Promise((resolve) => two.on('leader', (leader) => leader?.id === 2 && resolve(slow.applied))),
    new Promise((resolve) => two.on('state', (role) => role === 'leader' && resolve(slow.applied))),
  ]);
  await Promise.all([COMMANDS, COMMANDS, COMMANDS].flat().map((command) => one.propose(command)));
  await one.cluster.lead(2);
  assert.deepEqual([await counts, two.role], [[900, 900], 'leader']);
});
