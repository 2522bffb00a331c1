// The engine under faults; and whether `eraft/simulation` finds what is wrong with a state machine.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type Check, type Dice, FAULTS, type SimulationReport, simulate } from '../../ts/simulation.js';
import { Checksum, textOf } from './machines.js';

const SOUND = {
  stateMachine: () => new Checksum(),
  command: (dice: Dice) => String(dice.below(100)).padEnd(dice.below(300)),
  question: () => undefined,
};

test('a sound machine passes, through every fault, snapshots and transfers', async () => {
  const reports: SimulationReport[] = [];
  for (const [seed, replicas] of [3, 3, 3, 3, 5, 1].entries())
    reports.push(await simulate({ ...SOUND, seed, replicas }));
  for (const fault of FAULTS)
    assert.ok(
      reports.some(({ faults }) => fault in faults),
      fault,
    );
  for (const count of ['acknowledged', 'answered', 'snapshots', 'restores', 'transfers'] as const)
    assert.ok(
      reports.some((report) => report[count] > 0),
      count,
    );
});

test('the same seed gives the same run, also beside others', async () => {
  const [a, b, c] = await Promise.all([7, 7, 8].map((seed) => simulate({ ...SOUND, seed, durationMs: 4_000 })));
  assert.deepEqual(a, b);
  assert.notEqual(a?.trace, c?.trace);
});

const { apply } = Checksum.prototype;
const BUGS: Record<string, [Check, Partial<Checksum> & ThisType<Checksum> & { concurrentSnapshot?: true }]> = {
  'chance in apply': ['determinism', { apply: (commands) => commands.map(() => Math.random()) }],
  'a query that writes': [
    'determinism',
    {
      query() {
        return this.sum++;
      },
    },
  ],
  'an apply that throws': [
    'threw',
    {
      apply(commands) {
        return commands.some((c) => Number(textOf(c)) === 13) ? assert.fail() : apply.call(this, commands);
      },
    },
  ],
  'an apply that forgets byteOffset': [
    'determinism',
    { apply: (commands) => commands.map(({ buffer }) => new Uint8Array(buffer)[0] ?? 0) },
  ],
  'results that are missing': ['threw', { apply: () => [] }],
  'a snapshot that leaves something out': ['snapshot', { snapshot: () => [] }],
  'a snapshot that throws': ['snapshot', { snapshot: () => assert.fail() }],
  'a snapshot that is no copy, and says so': ['snapshot', { concurrentSnapshot: true }],
  'a restore that reads nothing': ['snapshot', { restore: async () => undefined }],
  'a restore that keeps what was there': [
    'snapshot',
    {
      async restore(pieces) {
        for await (const piece of pieces) this.sum ||= Number(textOf(piece));
      },
    },
  ],
};

for (const [name, [check, bug]] of Object.entries(BUGS)) {
  test(`finds ${name}`, async () => {
    const stateMachine = () => Object.assign(new Checksum(), bug);
    const run = simulate({ ...SOUND, stateMachine, seed: 1, durationMs: 5_000, faults: ['crash'] });
    await assert.rejects(run, { name: 'SimulationFailure', check, seed: 1, message: /seed: 1/ });
  });
}

test('finds a broken invariant, and states that differ where no result shows it', async () => {
  await assert.rejects(simulate({ ...SOUND, seed: 1, invariant: ({ sum }) => sum % 8 !== 1 }), { check: 'invariant' });
  const stateMachine = () => Object.assign(new Checksum(), { born: Math.random() });
  await assert.rejects(simulate({ ...SOUND, seed: 1, stateMachine, state: (all) => all }), { check: 'determinism' });
});
