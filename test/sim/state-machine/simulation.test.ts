// Tests the replicated state machine under simulated faults, and that `eraft/simulation` detects bugs in a state
// machine.
import assert from 'node:assert/strict';
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import {
  FAULTS,
  type SeededRandom,
  type SimulationCheck,
  type SimulationReport,
  simulate,
} from '../../../ts/simulation.js';
import { ChecksumStateMachine, textOf } from '../../support/state-machine/state-machines.js';

/**
 * `command` and `query` generate the simulated clients' requests. A command is a number below 100, padded to a random
 * length. The state machine's query takes no argument.
 */
const CORRECT_SETUP = {
  stateMachine: () => new ChecksumStateMachine(),
  command: (prng: SeededRandom) => String(prng.below(100)).padEnd(prng.below(300)),
  query: () => undefined,
};

test('a correct state machine passes runs that cover every fault, snapshots and snapshot transfers', async () => {
  const reports: SimulationReport[] = [];
  for (const [seed, nodes] of [3, 3, 3, 3, 5, 1].entries())
    reports.push(await simulate({ ...CORRECT_SETUP, seed, nodes }));
  for (const fault of FAULTS)
    assert.ok(
      reports.some(({ faults }) => fault in faults),
      fault,
    );
  for (const counterName of ['acknowledged', 'completedQueries', 'snapshots', 'restores', 'transfers'] as const)
    assert.ok(
      reports.some((report) => report[counterName] > 0),
      counterName,
    );
});

test('the same seed gives the same run, even concurrently with other runs', async () => {
  const [a, b, c] = await Promise.all([7, 7, 8].map((seed) => simulate({ ...CORRECT_SETUP, seed, durationMs: 4_000 })));
  assert.deepEqual(a, b);
  // `trace` is a hash of the run's events.
  assert.notEqual(a?.trace, c?.trace);
});

const { apply } = ChecksumStateMachine.prototype;
/**
 * For each bug, the simulator's check that must detect it, and the methods or properties that override those of a
 * correct state machine.
 */
const BUGS: Record<
  string,
  [SimulationCheck, Partial<ChecksumStateMachine> & ThisType<ChecksumStateMachine> & { concurrentSnapshot?: true }]
> = {
  'randomness in apply()': ['determinism', { apply: (commands) => commands.map(() => Math.random()) }],
  'an apply() that depends on the size of its call': ['determinism', { apply: (all) => all.map(() => all.length) }],
  'a query() that modifies the state': [
    'determinism',
    {
      query() {
        return this.sum++;
      },
    },
  ],
  'an apply() that throws': [
    'exception',
    {
      apply(commands) {
        return commands.some((c) => Number(textOf(c)) === 13) ? assert.fail() : apply.call(this, commands);
      },
    },
  ],
  'an apply() that ignores byteOffset': [
    'determinism',
    { apply: (commands) => commands.map(({ buffer }) => new Uint8Array(buffer)[0] ?? 0) },
  ],
  'an apply() that returns too few results': ['exception', { apply: () => [] }],
  'a snapshot() that omits state': ['snapshot', { snapshot: () => [] }],
  'a snapshot() that throws': ['snapshot', { snapshot: () => assert.fail() }],
  'a concurrent snapshot that does not copy the state': ['snapshot', { concurrentSnapshot: true }],
  'a restore() that ignores the snapshot': ['snapshot', { restore: async () => undefined }],
  'a restore() that keeps the old state': [
    'snapshot',
    {
      async restore(pieces) {
        for await (const piece of pieces) this.sum ||= Number(textOf(piece));
      },
    },
  ],
};

for (const [name, [check, bug]] of Object.entries(BUGS)) {
  test(`the simulator detects ${name}`, async () => {
    const stateMachine = () => Object.assign(new ChecksumStateMachine(), bug);
    const run = simulate({ ...CORRECT_SETUP, stateMachine, seed: 1, durationMs: 5_000, faults: ['crash'] });
    await assert.rejects(run, { name: 'SimulationFailure', check, seed: 1, message: /seed: 1/ });
  });
}

test('the simulator detects a violated invariant', async () => {
  // An arbitrary condition that the checksum soon violates.
  await assert.rejects(simulate({ ...CORRECT_SETUP, seed: 1, invariant: ({ sum }) => sum % 8 !== 1 }), {
    check: 'invariant',
  });
});

test('the simulator detects diverging states whose results are equal', async () => {
  // `createdAt` differs between nodes, but affects no result. `state` selects the data to compare, here the whole
  // object.
  const stateMachine = () => Object.assign(new ChecksumStateMachine(), { createdAt: Math.random() });
  await assert.rejects(simulate({ ...CORRECT_SETUP, seed: 1, stateMachine, state: (instance) => instance }), {
    check: 'determinism',
  });
});

const HOUR_MS = 3_600_000;
for (const [name, read] of Object.entries({
  'a deadline': (startMs: number) => Date.now() < startMs + HOUR_MS,
  'the year': () => new Date().getUTCFullYear(),
  'Date()': () => Date().slice(0, 15),
  'performance.now()': () => Math.floor(performance.now() / HOUR_MS),
  'process.hrtime()': () => Math.floor(process.hrtime()[0] / 3_600),
  'process.hrtime.bigint()': () => process.hrtime.bigint() >> 42n,
  'process.uptime()': () => Math.floor(process.uptime() / 3_600),
}))
  test(`the simulator detects an apply() that reads ${name}, and restores the clocks`, async () => {
    const globals = () => [Date, Date.now, Date.prototype.constructor, performance.now, process.hrtime, process.uptime];
    const [before, startMs] = [globals(), Date.now()];
    const stateMachine = () =>
      Object.assign(new ChecksumStateMachine(), { apply: (all: unknown[]) => all.map(() => read(startMs)) });
    await assert.rejects(simulate({ ...CORRECT_SETUP, stateMachine, seed: 1, nodes: 1 }), { check: 'determinism' });
    assert.deepEqual(globals(), before);
  });

/** Counts commands in a file. */
function fileCounter(dir: string, skipsApplied: boolean) {
  const path = join(dir, 'state');
  const read = () => (existsSync(path) ? readFileSync(path, 'utf8') : '0');
  return {
    apply: (commands: readonly Uint8Array[], firstPosition: number) =>
      commands.map((_, i) => {
        if (skipsApplied && firstPosition + i <= Number(read())) return null;
        writeFileSync(path, String(Number(read()) + 1), { flag: existsSync(path) ? 'r+' : 'w' });
        return read();
      }),
    query: read,
    snapshot: () => [read()],
    async restore(pieces: AsyncIterable<Uint8Array>) {
      for await (const piece of pieces) writeFileSync(path, piece);
    },
  };
}

test('state on disk survives restarts, and must skip the commands that it has', async () => {
  const dirs: string[] = [];
  const run = (skipsApplied: boolean) =>
    simulate({
      ...CORRECT_SETUP,
      seed: 1,
      durationMs: 4_000,
      faults: ['crash', 'blackout'],
      stateMachine({ dir }) {
        dirs.push(dir);
        return fileCounter(dir, skipsApplied);
      },
    });
  await run(true);
  // At least two instances have started in the directory of an earlier one, so nodes did restart with their state.
  assert.ok(new Set(dirs).size < dirs.length - 1);
  await assert.rejects(run(false), { check: 'determinism' });
  assert.deepEqual(dirs.filter(existsSync), []);
});

test('a query can be picked from a list that contains undefined', async () => {
  const query = (random: SeededRandom) => random.pick([undefined]);
  const { completedQueries } = await simulate({ ...CORRECT_SETUP, query, seed: 1, durationMs: 500, faults: [] });
  assert.ok(completedQueries > 0);
});
