// Mutation tests: each patch in this directory is a bug that the simulator or a named test must detect.
//
// The mutants are applied to copies of the clone in target/mutants, so an interrupted run leaves the sources intact.
// Two runs in the same clone would share those copies, so start only one at a time.
import { cpSync, existsSync, mkdirSync, rmSync, writeFileSync } from 'node:fs';
import { availableParallelism } from 'node:os';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { parseArgs } from 'node:util';
import { Failure, forEachConcurrently, run, runAsScript, runPackage } from '../../scripts/lib/commands.mjs';
import { buildDist } from '../../scripts/lib/dist.mjs';
import { ADDON, compiledPath, LIBRARY, ROOT, TARGET } from '../../scripts/lib/paths.mjs';
import { buildForTests, environmentOf, levelFor, runsInVirtualTime } from '../tiers.mjs';
import { mutatedSources, readMutants, recordKill, refreshMutant, saveMutant } from './patches.mjs';

const USAGE = `usage: npm run test:mutants -- [PATTERN...] [options]

  PATTERN      run the mutants whose name contains it (default: all)
  --seeds N    simulator seeds that a mutant may survive before it fails (default: 200)
  --jobs N     mutants that run at the same time (default: one for each core)
  --record     write the seed or test that detects a mutant into its header, where the next run tries it first
  --list       print the mutants
  --refresh    update the mutants that no longer apply, by merging them with the changes to the sources
  --save NAME  save the unstaged changes of ts/ and native/ as the mutant NAME

To measure how soon the simulator finds a mutant, regardless of the tests, options and seed in its header:

  --search M   run seeds until one detects the mutant, for at most M minutes of CPU time
  --profile P  the profile of those seeds (default: control-plane)
  --from N     the first of those seeds (default: 1)
`;

const OPTIONS = {
  seeds: { type: 'string', default: '200' },
  jobs: { type: 'string', default: String(availableParallelism()) },
  record: { type: 'boolean' },
  list: { type: 'boolean' },
  refresh: { type: 'boolean' },
  save: { type: 'string' },
  search: { type: 'string' },
  profile: { type: 'string', default: 'control-plane' },
  from: { type: 'string', default: '1' },
  help: { type: 'boolean', short: 'h' },
};

const TEST_WATCHDOG_MS = 10 * 60_000;
/** A failed test in TAP, or V8's report that the process has run out of memory. */
const FAILED_TEST = /^ *(?:not ok \d+ -|FATAL ERROR:) (.*)\n/m;
const FAILED_SEED = /^seed (\d+) failed: (.*)\n/m;
/** A mutant may leave code unused, and compiling it fast matters more than running it fast. */
const CARGO_OPTIONS = ['opt-level=1', 'incremental=true', 'codegen-units=256'].flatMap((setting) =>
  ['eraft-redis', 'eraft-core', 'eraft-binding'].map((crate) => `--config=profile.release.package.${crate}.${setting}`),
);

const print = (line) => process.stdout.write(`${line}\n`);

/** A built copy of the clone, to which one mutant at a time is applied. It finds node_modules in the clone above it. */
class Copy {
  constructor(number) {
    this.root = join(TARGET, 'mutants', String(number), 'tree');
    this.target = join(this.root, '../target');
  }

  async create() {
    rmSync(this.root, { recursive: true, force: true });
    const listed = (await run('git', ['ls-files', '-co', '--exclude-standard', '-z'])).split('\0');
    this.restore([...listed.filter((path) => path && existsSync(join(ROOT, path))), 'build', ADDON]);
    return this;
  }

  restore(paths) {
    for (const path of paths) cpSync(join(ROOT, path), join(this.root, path), { recursive: true });
  }

  /**
   * Runs `work` while the mutant is applied. The compilers check it, so that a misspelt name is not taken for a kill.
   */
  async with(mutant, work) {
    const sources = mutatedSources(mutant);
    if (sources === undefined) throw new Failure('it does not apply: run with --refresh');
    const typescript = mutant.files.filter((path) => path.endsWith('.ts'));
    try {
      for (const [path, text] of sources) writeFileSync(join(this.root, path), text);
      if (typescript.length > 0) await this.#compileTypeScript(typescript);
      if (typescript.length < sources.size) await this.#compileAddon();
      // Tests start processes from the published code.
      if (mutant.tests.length > 0) await buildDist(join(this.root, 'build'));
      return await work();
    } finally {
      this.restore([
        ...mutant.files,
        ...typescript.map(compiledPath),
        ...(typescript.length < sources.size ? [ADDON] : []),
      ]);
    }
  }

  #compileTypeScript(files) {
    const compilerOptions = {
      incremental: false,
      declaration: false,
      noUnusedLocals: false,
      noUnusedParameters: false,
    };
    const project = join(this.root, 'tsconfig.mutant.json');
    writeFileSync(project, JSON.stringify({ extends: './tsconfig.json', compilerOptions, files, include: [] }));
    return runPackage('tsc', ['-p', project]);
  }

  async #compileAddon() {
    if (!existsSync(this.target)) {
      mkdirSync(this.target);
      await run('cp', ['-Rp', join(TARGET, 'release'), this.target]); // the compiled dependencies
    }
    const args = ['build', '--release', '--locked', '-p', 'eraft-binding', ...CARGO_OPTIONS];
    await run('cargo', args, { cwd: this.root, env: { CARGO_TARGET_DIR: this.target } });
    cpSync(join(this.target, LIBRARY), join(this.root, ADDON));
  }
}

/** Runs Node until its output matches `failOn`. Returns the match, or `undefined` if Node exits with code 0. */
async function findFailure(args, options) {
  try {
    await run(process.execPath, args, options);
  } catch (error) {
    const match = options.failOn.exec(error.output);
    if (match === null) throw error;
    return match;
  }
}

/** @param name - Runs only the tests whose name contains this text. */
function runTests(source, cwd, name) {
  const filter = name === undefined ? [] : [`--test-name-pattern=${name.replaceAll(/[^\w ]/g, '\\$&')}`];
  const args = ['--test-reporter=tap', ...filter, compiledPath(source)];
  return findFailure(args, { cwd, failOn: FAILED_TEST, timeout: TEST_WATCHDOG_MS, env: environmentOf(source) });
}

const baselines = new Map();

/** Runs a test or a seed without a mutant, once for each `key`, because many mutants are killed by the same one. */
function baseline(key, work) {
  if (!baselines.has(key)) baselines.set(key, work());
  return baselines.get(key);
}

async function killWithTests({ tests, testName }, cwd) {
  for (const filter of new Set([testName, undefined])) {
    for (const test of tests) {
      const name = (await runTests(test, cwd, filter))?.[1].replaceAll(/\\(.)/g, '$1');
      if (name === undefined) continue;
      if (await baseline(`${test} ${name}`, () => runTests(test, ROOT, name)))
        throw new Failure(`${test} also fails without the mutant: ${name}`);
      return { testName: name, by: `${test}: ${name}` };
    }
  }
}

async function simulate({ profile, settings }, cwd, from, count) {
  const options = [`--from=${from}`, `--count=${count}`, '--jobs=1', ...settings.map((each) => `--set=${each}`)];
  if (profile) options.push(`--profile=${profile}`);
  const match = await findFailure(['build/test/simulation/command.js', ...options], { cwd, failOn: FAILED_SEED });
  if (match?.[2].startsWith('Watchdog')) throw new Failure(`seed ${match[1]} did not end, which proves nothing`);
  return match && { seed: Number(match[1]), by: `seed ${match[1]}: ${match[2]}` };
}

function seedBaseline({ profile, settings }, seed) {
  return baseline([profile, seed, ...settings].join(' '), () => simulate({ profile, settings }, ROOT, seed, 1));
}

async function killWithSimulator(mutant, cwd, seeds) {
  const kill =
    (mutant.seed && (await simulate(mutant, cwd, mutant.seed, 1))) || (await simulate(mutant, cwd, 1, seeds));
  if (!kill) return undefined;
  const failure = await seedBaseline(mutant, kill.seed);
  if (failure) throw new Failure(`the simulator also fails without the mutant, at ${failure.by}`);
  return kill;
}

/** Runs consecutive seeds until one fails only with the mutant. Only the runs with the mutant count as CPU time. */
async function killWithSearch({ profile, from, minutes }, cwd) {
  process.env.ERAFT_DEBUG_ASSERTIONS = '1';
  const { runJobs } = await import(pathToFileURL(join(cwd, 'build/test/simulation/jobs.js')));
  let [seed, cpuMs] = [from, 0];
  const hasTime = () => cpuMs < minutes * 60_000;
  while (hasTime()) {
    let violation = null;
    const next = () => (violation === null && hasTime() ? { profile, seed: seed++ } : null);
    const onResult = (result) => {
      cpuMs += result.cpuMs;
      violation = result.violation;
    };
    await runJobs({ jobs: 1, settings: [], next, onResult });
    if (violation === null) break;
    const failure = `${profile} seed ${seed - 1}: ${violation}`;
    if (violation.startsWith('Watchdog') || (await seedBaseline({ profile, settings: [] }, seed - 1)))
      print(`ignored   ${failure.slice(0, 160)} (it did not end, or also fails without the mutant)`);
    else return { by: `${Math.round(cpuMs / 1000)} s of CPU time and ${seed - from} seeds, at ${failure}` };
  }
  print(`searched  ${Math.round(cpuMs / 1000)} s of CPU time, ${profile} seeds ${from} to ${seed - 1}`);
}

async function runMutants(mutants, { seeds, jobs, record, search }) {
  delete process.env.ERAFT_SEED; // a mutant must be killed with the default seed
  const testFiles = mutants.flatMap(({ tests }) => tests);
  await buildForTests(levelFor([], testFiles));
  const copies = [];
  let killed = 0;
  const runMutant = async (mutant, worker) => {
    copies[worker] ??= await new Copy(worker).create();
    const { root } = copies[worker];
    const started = performance.now();
    const attempt = () => {
      if (search) return killWithSearch(search, root);
      return mutant.tests.length > 0 ? killWithTests(mutant, root) : killWithSimulator(mutant, root, seeds);
    };
    try {
      const kill = await copies[worker].with(mutant, attempt);
      if (!kill) return print(`SURVIVED  ${mutant.name}: ${mutant.bug}`);
      killed++;
      if (record) recordKill(mutant, kill);
      print(
        `killed    ${mutant.name} (${Math.round((performance.now() - started) / 1000)} s) by ${kill.by.slice(0, 160)}`,
      );
    } catch (error) {
      if (!(error instanceof Failure)) throw error;
      print(`ERROR     ${mutant.name}: ${error.message}\n${error.output.slice(-4_000)}`);
    }
  };
  // Tests in real time run one at a time, so that they never run beside the compiler of another mutant.
  const inRealTime = mutants.filter(({ tests }) => !tests.every(runsInVirtualTime));
  await forEachConcurrently(
    mutants.filter((mutant) => !inRealTime.includes(mutant)),
    jobs,
    runMutant,
  );
  await forEachConcurrently(inRealTime, 1, runMutant);
  print(`\n${killed} of ${mutants.length} mutants killed`);
  return killed === mutants.length ? 0 : 1;
}

function refresh(mutants) {
  let conflicts = 0;
  for (const mutant of mutants.filter((each) => mutatedSources(each) === undefined)) {
    const isMerged = refreshMutant(mutant);
    if (!isMerged) conflicts++;
    print(isMerged ? `refreshed ${mutant.name}` : `CONFLICT  ${mutant.name}: make its change by hand, then use --save`);
  }
  return conflicts === 0 ? 0 : 1;
}

function parseSearch({ search, profile, from, record }) {
  if (search === undefined) return undefined;
  if (record) throw new Failure('--record cannot be used with --search');
  if (!(Number(search) > 0 && /^\d+$/.test(from))) throw new Failure('--search takes minutes, and --from a seed');
  return { minutes: Number(search), profile, from: Number(from) };
}

await runAsScript(import.meta, (args) => {
  const { values, positionals: patterns } = parseArgs({ args, options: OPTIONS, allowPositionals: true });
  if (values.help) return void process.stdout.write(USAGE);
  if (values.save)
    return void print(
      `Saved. Fill in the header of a new patch, and undo the change with: git restore ${saveMutant(values.save).join(' ')}`,
    );
  const mutants = readMutants().filter(({ name }) => patterns.length === 0 || patterns.some((p) => name.includes(p)));
  if (mutants.length === 0) throw new Failure('no mutant has such a name; --list prints them');
  if (values.list) return void print(mutants.map(({ name, bug }) => `${name}: ${bug}`).join('\n'));
  if (values.refresh) return refresh(mutants);
  const [seeds, jobs] = [Number(values.seeds), Number(values.jobs)];
  if (![seeds, jobs].every((n) => Number.isInteger(n) && n > 0))
    throw new Failure('--seeds and --jobs must be 1 or more');
  return runMutants(mutants, { seeds, jobs, record: values.record, search: parseSearch(values) });
});
