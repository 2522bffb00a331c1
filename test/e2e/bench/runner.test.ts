// Tests the runner's command line, the order of its measurements, and its comparison of two builds. A *turn*
// here is one measurement of one system within a round. A *gate* is a figure that counts towards the verdict.
//
// Needs: Linux
import assert from 'node:assert/strict';
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { BenchError } from '../../../bench/lib/errors.js';
import type { ManagedProcess } from '../../../bench/lib/processes.js';
import { Workspace } from '../../../bench/lib/workspace.js';
import { compareBuilds, isDecided, type Verdict } from '../../../bench/runner/comparison.js';
import { type Row, runRounds, type Subject } from '../../../bench/runner/rounds.js';
import { CLIENT_CPU, CPU, FAILED, P99, RATE, TOTAL_CPU } from '../../../bench/runner/scenario.js';
import { ratiosTable, renderTable } from '../../../bench/runner/tables.js';
import { seededRandom } from '../../../ts/base/random.js';
import { ROOT } from '../../support/sources.js';
import { runBench } from './run-bench.js';

const rowOf = (system: string, figure: string, values: readonly number[]): Row => ({
  case: 'get',
  system,
  build: 'any',
  rounds: values.map((value) => ({ figures: { [figure]: value } })),
});

const contextIn = (workspace: Workspace) => ({
  workspace,
  options: {},
  seconds: 3,
  warmup: 1,
  serveFlags: [],
  versions: {},
  log: () => undefined,
});

test('every round starts the systems again, their order alternates, and a round has the mean of its turns', async () => {
  await using workspace = Workspace.create('test');
  const events: string[] = [];
  const subject = (system: string): Subject => ({
    system,
    build: { name: 'any', root: ROOT },
    async start(context) {
      events.push(`start ${system}`);
      context.workspace.onClose(() => events.push(`stop ${system}`));
      return async (_, { seconds }) => ({ figures: { seconds, position: events.push(system) } });
    },
  });
  const plan = { subjects: [subject('a'), subject('b')], cases: { only: null }, turnsOf: () => 2, timeoutMinutes: 1 };
  const rows = await runRounds({ ...plan, isComplete: (_, rounds) => rounds === 2 }, contextIn(workspace));
  assert.equal(events.join(), 'start a,start b,a,b,b,a,stop b,stop a,start b,start a,b,a,a,b,stop a,stop b');
  // Two turns share the 3 seconds. Positions count from 1 in `events`: in the first round, a has 3 and 6, b 4 and 5.
  assert.deepEqual(
    rows.map(({ system, rounds }) => [system, ...rounds.map(({ figures }) => figures)]),
    ['a', 'b'].map((system) => [system, { seconds: 1.5, position: 4.5 }, { seconds: 1.5, position: 12.5 }]),
  );
});

test('the verdict follows from the interval of the ratio, and from the direction in which the figure is better', () => {
  const table: [string, number[], Verdict][] = [
    [CPU, [128, 131, 130, 129], 'worse'],
    [RATE, [128, 131, 130, 129], 'better'],
    [RATE, [77, 76, 78, 77], 'worse'],
    [CPU, [99, 102, 100, 98], 'no change'],
    [CPU, [103, 103, 103, 103.1], 'no change'], // certain, but too small to matter
    [CPU, [70, 160, 100, 130], 'inconclusive'],
    [P99, [200, 201, 200, 199], 'inconclusive'], // no gate was measured
  ];
  for (const [figure, after, verdict] of table) {
    const comparison = compareBuilds(
      [rowOf('eraft', figure, [100, 100, 100, 100]), rowOf('eraft', figure, after)],
      [CPU, RATE],
    );
    assert.equal(comparison.verdict, verdict, `${figure} ${after}`);
  }
});

test('the CPU time of the servers and the client is also compared as a sum', () => {
  const rowWith = (servers: number, client: number): Row => {
    const sample = { figures: { [CPU]: servers, [CLIENT_CPU]: client } };
    return { ...rowOf('eraft', CPU, []), rounds: [sample, sample] };
  };
  const { changes } = compareBuilds([rowWith(90, 10), rowWith(30, 20)], [CPU]);
  const total = changes.find(({ figure }) => figure === TOTAL_CPU);
  assert.deepEqual([total?.before, total?.after, total?.ratio?.mean.toFixed(3)], [100, 50, '0.500']);
});

test('failures that appear are a change for the worse, although they have no ratio', () => {
  const verdictOn = (before: number[], after: number[]): Verdict =>
    compareBuilds([rowOf('eraft', FAILED, before), rowOf('eraft', FAILED, after)], [FAILED]).verdict;
  assert.equal(verdictOn([0, 0, 0], [0, 0, 0]), 'no change');
  assert.equal(verdictOn([0, 0, 0], [0, 1, 90]), 'worse');
  assert.equal(verdictOn([0, 2, 0], [1, 0, 1]), 'no change');
  assert.equal(verdictOn([80, 81, 80], [0, 0, 0]), 'better');
});

test('a measurement that never ends fails the run, and its processes are killed', async () => {
  await using workspace = Workspace.create('test');
  let sleeper: ManagedProcess | undefined;
  const start: Subject['start'] = async () => (_, context) => {
    sleeper = context.workspace.start('sleep', ['60']);
    return new Promise(() => undefined);
  };
  const subjects = [{ system: 'a', build: { name: 'any', root: ROOT }, start }];
  const plan = { subjects, cases: { only: null }, turnsOf: () => 1, timeoutMinutes: 0.001, isComplete: () => true };
  await assert.rejects(runRounds(plan, contextIn(workspace)), BenchError);
  assert.equal(sleeper?.running, false);
});

test('on a machine whose speed varies twofold, a slowdown of 30 % is always found, and false alarms are rare', () => {
  const random = seededRandom(1);
  const compare = (slowdown: number): Verdict => {
    const [before, after]: [number[], number[]] = [[], []];
    for (;;) {
      const machine = 1 + random();
      before.push(machine * (0.9 + 0.2 * random()));
      after.push(machine * (0.9 + 0.2 * random()) * slowdown);
      if (before.length < 6) continue;
      const comparison = compareBuilds([rowOf('eraft', CPU, before), rowOf('eraft', CPU, after)], [CPU]);
      if (isDecided(comparison)) return comparison.verdict;
    }
  };
  const count = (slowdown: number, verdict: Verdict): number =>
    Array.from({ length: 500 }, () => compare(slowdown)).filter((each) => each === verdict).length;
  assert.equal(count(1.3, 'worse'), 500);
  assert.ok(count(1, 'no change') >= 485);
});

test('systems are compared with the last one by the medians of their rounds', () => {
  const rows = [rowOf('eraft', RATE, [9_000, 1, 3_000]), rowOf('etcd', RATE, [1_000, 2_000])];
  assert.deepEqual(renderTable(ratiosTable(rows, RATE)).split('\n'), [
    '| Per second | eraft |  etcd | eraft / etcd |',
    '| ---------- | ----: | ----: | -----------: |',
    '| get        | 3,000 | 1,500 |           2× |',
  ]);
});

test('an invalid command line exits with code 2 and measures nothing', async () => {
  const invalid = [
    'unknown',
    'kv --rounds 0',
    'kv --seconds x',
    'kv --keys 1.5',
    'kv stray',
    'kv --only scan',
    'kv --system redis',
    'kv --json /no/such/dir/x.json',
    'kv --smoke --publish',
    'kv --against no-such-commit',
    'kv --against . --rounds 1',
    'micro --against .',
  ];
  for (const line of invalid) {
    const { code, results } = await runBench(...line.split(' '));
    assert.deepEqual({ code, results }, { code: 2, results: undefined }, line);
  }
});

test('a node that fails to start ends the run with code 1, and its message is shown', async () => {
  const { code, output } = await runBench('kv', '--smoke', '--no-competitors', '--serve-flags', '--no-such-flag');
  assert.equal(code, 1);
  assert.match(output, /--no-such-flag/);
});

test("--against runs the other build's server and client in new processes in each round", async () => {
  await using workspace = Workspace.create('test');
  const loaded = join(workspace.dir, 'loaded');
  mkdirSync(join(workspace.dir, 'build/ts/cli'), { recursive: true });
  writeFileSync(join(workspace.dir, 'package.json'), '{"type":"module"}');
  const delegations = {
    'client.js': `export * from '${join(ROOT, 'build/ts/client.js')}';`,
    'cli/main.js': `await import((process.argv[1] = '${join(ROOT, 'build/ts/cli/main.js')}'));`,
  };
  for (const [file, delegation] of Object.entries(delegations)) {
    const record = `import fs from 'node:fs'; fs.appendFileSync('${loaded}', '${file} ');`;
    writeFileSync(join(workspace.dir, 'build/ts', file), record + delegation);
  }
  const { code, output, results } = await runBench('kv', '--smoke', '--only', 'get, 64', '--against', workspace.dir);
  const { changes, verdict } = results?.comparison ?? assert.fail(output);
  assert.equal(code, { worse: 3, inconclusive: 4, better: 0, 'no change': 0 }[verdict], output);
  // Each of the two rounds starts three nodes and one client.
  assert.equal(readFileSync(loaded, 'utf8'), `${'cli/main.js '.repeat(3)}client.js `.repeat(2));
  for (const figure of [RATE, CPU, 'leader: main, µs', 'client: main, µs']) {
    const change = changes.find((each) => each.figure === figure);
    assert.ok(change?.ratio !== undefined && change.ratio.low <= change.ratio.high, figure);
  }
});
