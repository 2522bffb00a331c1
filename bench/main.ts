// npm run bench -- NAME: runs a scenario of bench/scenarios. docs/internals/benchmarking.md explains how.
import { readdirSync } from 'node:fs';
import { CommanderError } from 'commander';
import { type Build, buildOf, workingTreeBuild } from './lib/builds.js';
import { BenchError, UsageError } from './lib/errors.js';
import { describeMachine, renderMachine } from './lib/machine.js';
import { shareUws } from './lib/uws.js';
import { Workspace } from './lib/workspace.js';
import { compareBuilds, comparisonTable, isDecided, type Verdict } from './runner/comparison.js';
import { parseOptions, type RunOptions, select } from './runner/options.js';
import { publishedPath, type Results, writeResults } from './runner/results.js';
import { type Plan, type Row, runRounds } from './runner/rounds.js';
import { gatesOf, isDivisible, type Scenario } from './runner/scenario.js';
import { detailsTable, figuresTable, ratiosTable, renderTable, type Table, threadsTable } from './runner/tables.js';

const EXIT = { ok: 0, failure: 1, usage: 2 } as const;
const EXIT_BY_VERDICT: Record<Verdict, number> = { better: EXIT.ok, 'no change': EXIT.ok, worse: 3, inconclusive: 4 };

/** The limits on the number of rounds with `--against`, unless the user chooses it. */
const COMPARISON_ROUNDS = { min: 6, max: 20 };
/** The machine's speed varies about as much between short turns as between long ones, so many short ones are best. */
const TURN_SECONDS = 0.2;

const SCENARIOS = readdirSync(new URL('scenarios', import.meta.url))
  .filter((file) => file.endsWith('.js'))
  .map((file) => file.slice(0, -'.js'.length));

const loadScenario = async (name: string): Promise<Scenario> => (await import(`./scenarios/${name}.js`)).default;
const print = (text: string): void => void process.stdout.write(`${text}\n`);
const log = (text: string): void => void process.stderr.write(`${text}\n`);

async function printScenarios(): Promise<void> {
  print('Usage: npm run bench -- NAME [options]\n\nScenarios (each has --help):');
  for (const name of SCENARIOS) print(`  ${name.padEnd(14)}${(await loadScenario(name)).summary}`);
  print(`\n  ${'render'.padEnd(14)}update the documentation from bench/results, without measuring`);
}

/** The charts need libraries that take a second to load. */
async function updateDocumentation(): Promise<void> {
  (await import('./report/page.js')).updateDocumentation();
}

function planRun(scenario: Scenario, options: RunOptions, build: Build): Plan {
  const systems = select({ ...scenario.systems, ...(options.competitors && scenario.competitors) }, options.system);
  return {
    subjects: Object.entries(systems).map(([system, start]) => ({ system, start, build })),
    cases: select(scenario.cases, options.only),
    turnsOf: () => 1,
    timeoutMinutes: options.timeoutMinutes,
    isComplete: (_, rounds) => rounds >= (options.rounds ?? scenario.rounds),
  };
}

async function planComparison(scenario: Scenario, options: RunOptions, getBuilds: () => Promise<Build[]>) {
  const gates = gatesOf(scenario);
  if (gates.length === 0) throw new UsageError('this scenario measures only the working tree; remove --against');
  if (options.rounds === 1) throw new UsageError('--against needs at least two rounds to estimate the noise');
  const systems = select(scenario.systems, options.system);
  const cases = select(scenario.cases, options.only);
  const builds = await getBuilds();
  const { min, max } = options.rounds === undefined ? COMPARISON_ROUNDS : { min: options.rounds, max: options.rounds };
  return {
    subjects: Object.entries(systems).flatMap(([system, start]) => builds.map((build) => ({ system, start, build }))),
    cases,
    timeoutMinutes: options.timeoutMinutes,
    turnsOf: (testCase) => (isDivisible(scenario, testCase) ? Math.ceil(options.seconds / TURN_SECONDS) : 1),
    isComplete: (rows, rounds) => rounds >= max || (rounds >= min && isDecided(compareBuilds(rows, gates))),
  } satisfies Plan;
}

async function measure(name: string, scenario: Scenario, options: RunOptions): Promise<Results> {
  await using workspace = Workspace.create(name, options.dir);
  const { against, seconds, warmup, serveFlags, scenarioOptions } = options;
  const date = new Date().toISOString();
  const current = workingTreeBuild();
  const plan =
    against === undefined
      ? planRun(scenario, options, current)
      : await planComparison(scenario, options, async () => [await buildOf(against, workspace, log), current]);
  const builds = plan.subjects.map(({ build }) => build);
  shareUws(builds, log);
  const machine = describeMachine(workspace.dir);
  const conditions = { versions: {}, seconds, warmup, serveFlags, options: scenarioOptions };
  const rows = await runRounds(plan, { ...conditions, workspace, log });
  const comparison = against === undefined ? {} : { comparison: compareBuilds(rows, gatesOf(scenario)) };
  return { scenario: name, date, machine, ...conditions, rows, ...comparison };
}

function printTables(scenario: Scenario, rows: readonly Row[]): void {
  const printTable = (title: string, table: Table): void => {
    if (table.length > 1) print(`\n${title}\n${renderTable(table)}`);
  };
  const [headline] = gatesOf(scenario);
  printTable(`Medians of ${rows[0]?.rounds.length} rounds`, figuresTable(rows));
  printTable('Details', detailsTable(rows));
  printTable('CPU time per operation and thread, µs', threadsTable(rows));
  if (headline !== undefined && rows.some(({ system }) => system !== rows[0]?.system))
    printTable('Ratios', ratiosTable(rows, headline));
}

async function run(name: string, argv: readonly string[]): Promise<number> {
  const scenario = await loadScenario(name);
  const options = parseOptions(name, scenario, argv);
  if (process.platform !== 'linux') throw new BenchError('the benchmarks require Linux because they read /proc');
  const results = await measure(name, scenario, options);
  const { rows, comparison, machine, versions } = results;
  if (options.json !== undefined) writeResults(options.json, results);
  print(`\n${renderMachine(machine)}`);
  for (const [software, version] of Object.entries(versions)) print(`${software} ${version}`);
  if (comparison !== undefined) {
    const [older, newer] = rows as [Row, Row];
    print(`\n${renderTable(comparisonTable(comparison, older.build, newer.build))}`);
    print(`\nVerdict after ${newer.rounds.length} rounds: ${comparison.verdict}`);
    return EXIT_BY_VERDICT[comparison.verdict];
  }
  printTables(scenario, rows);
  if (options.publish === true) {
    writeResults(publishedPath(name), results);
    await updateDocumentation();
  }
  return EXIT.ok;
}

async function main([name = '--help', ...argv]: readonly string[]): Promise<number> {
  if (SCENARIOS.includes(name)) return run(name, argv);
  if ([name, ...argv].some((word) => word === '--help' || word === '-h')) await printScenarios();
  else if (name === 'render') await updateDocumentation();
  else throw new UsageError(`unknown scenario '${name}'; expected one of ${SCENARIOS.join(', ')}`);
  return EXIT.ok;
}

function exitCodeOf(error: unknown): number {
  if (error instanceof CommanderError) return error.exitCode === 0 ? EXIT.ok : EXIT.usage;
  if (!(error instanceof BenchError || error instanceof UsageError)) throw error;
  log(`error: ${error.message}`);
  return error instanceof UsageError ? EXIT.usage : EXIT.failure;
}

process.exitCode = await main(process.argv.slice(2)).catch(exitCodeOf);
// A measurement that has timed out may still have timers.
process.stdout.write('', () => process.exit());
