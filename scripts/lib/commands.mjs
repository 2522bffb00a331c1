// Runs the programs that the build and the tests need.
import { spawn, spawnSync } from 'node:child_process';
import { realpathSync, writeFileSync } from 'node:fs';
import { constants, homedir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import { CACHE, ROOT, TARGET } from './paths.mjs';

// A new shell often lacks rustup's directory, and an unprivileged user's shell lacks the one that holds `ip`.
const CARGO_BIN = join(process.env.CARGO_HOME || join(homedir(), '.cargo'), 'bin');
process.env.PATH = [process.env.PATH, CARGO_BIN, join(CACHE, 'programs'), '/usr/sbin', '/sbin'].join(':');

// Cargo judges freshness by modification time, so clones that shared a target directory would use each other's output.
process.env.CARGO_TARGET_DIR = TARGET;
delete process.env.CARGO_BUILD_TARGET;

/**
 * A failure that is reported without a stack trace. `output` is what the failed program printed, if it was captured.
 */
export class Failure extends Error {
  constructor(message, output = '') {
    super(message);
    this.output = output;
  }
}

/**
 * Spawns a program in its own process group. The group receives `signal` when the program or this process exits, so
 * that a failed test leaves no server running.
 */
export function spawnGroup(program, args, { cwd = ROOT, env, signal = 'SIGKILL', ...options }) {
  const child = spawn(program, args, { cwd, env: { ...process.env, ...env }, detached: true, ...options });
  const killGroup = () => {
    try {
      process.kill(-child.pid, signal);
    } catch {
      // The group has no process left.
    }
  };
  process.setMaxListeners(0).on('exit', killGroup);
  return child.on('exit', killGroup).on('close', () => process.off('exit', killGroup));
}

/**
 * Like `spawnGroup`, but the program and its children get almost no CPU time while other processes want it.
 *
 * @param options.foreground - Once this promise has resolved, they regain their share, if the system has autogroups.
 */
export function spawnInBackground(program, args, { foreground, ...options }) {
  // Linux treats a core that runs only threads with the idle policy as free, when it chooses one for a woken thread.
  const idlePolicy = succeeds('chrt --idle 0 true') ? ['chrt', '--idle', '0'] : [];
  const child = spawnGroup('nice', ['-n', '19', ...idlePolicy, program, ...args], options);
  void setSessionNiceness(child, 19)
    .then(() => foreground)
    .then(() => setSessionNiceness(child, 0));
  return child;
}

/** With autogroups, Linux first divides the CPU time among sessions, and each child of `spawnGroup` starts a session. */
async function setSessionNiceness(child, niceness) {
  while (child.exitCode === null && child.signalCode === null) {
    try {
      return writeFileSync(`/proc/${child.pid}/autogroup`, String(niceness));
    } catch (error) {
      if (error.code !== 'EAGAIN') return; // the system has no autogroups
      await delay(100); // users other than root may make one change in this time
    }
  }
}

/**
 * Runs a program, by default in the clone, without a shell and without input.
 *
 * @param options.show - Passes the program's output to standard error instead of capturing it.
 * @param options.env - Added to the environment of this process.
 * @param options.timeout - Milliseconds after which the program is killed.
 * @param options.failOn - A regular expression. The program is killed as soon as its output matches.
 * @returns The captured output of both streams.
 * @throws {@link Failure} if the program cannot start, is killed, or exits with a code other than 0.
 */
export function run(program, args, { show = false, failOn, ...options } = {}) {
  // The programs whose output is shown include our own scripts, which end their process groups on SIGTERM.
  const mode = show ? { stdio: ['ignore', 2, 2], signal: 'SIGTERM' } : { stdio: ['ignore', 'pipe', 'pipe'] };
  const child = spawnGroup(program, args, { killSignal: 'SIGKILL', ...mode, ...options });
  let output = '';
  const collect = (text) => {
    output += text;
    if (failOn?.test(output)) child.kill('SIGKILL');
  };
  for (const stream of [child.stdout, child.stderr]) stream?.setEncoding('utf8').on('data', collect);
  return new Promise((resolve, reject) => {
    const fail = (reason) => reject(new Failure(`${[program, ...args].join(' ')}: ${reason}`, output));
    child.on('error', (error) => fail(error.message));
    child.on('close', (code, signal) => (code === 0 ? resolve(output) : fail(`exit ${code ?? signal}`)));
  });
}

/** Runs a program of an npm package. */
export function runPackage(name, args, options) {
  return run(join(ROOT, 'node_modules/.bin', name), args, options);
}

/** Returns the crates of Cargo.lock, as `cargo metadata` describes them. Cargo downloads those that it lacks. */
export async function cargoPackages() {
  const output = await run('cargo', ['metadata', '--format-version', '1', '--locked']);
  return JSON.parse(/^\{".*/m.exec(output)[0]).packages;
}

/** Whether a shell command exits with code 0. */
export function succeeds(command) {
  return spawnSync('sh', ['-c', command], { cwd: ROOT, stdio: 'ignore' }).status === 0;
}

/** Calls `work(item, worker)` for each item, in order, on `workers` workers. Starts no further item after a failure. */
export async function forEachConcurrently(items, workers, work) {
  const queue = [...items];
  const drain = async (_, worker) => {
    try {
      while (queue.length > 0) await work(queue.shift(), worker);
    } finally {
      queue.length = 0;
    }
  };
  const results = await Promise.allSettled(Array.from({ length: workers }, drain));
  for (const { status, reason } of results) if (status === 'rejected') throw reason;
}

/** Calls `main` with the command line if `meta` belongs to the script that Node was started with. */
export async function runAsScript(meta, main) {
  if (realpathSync(process.argv[1]) !== fileURLToPath(meta.url)) return;
  for (const signal of ['SIGHUP', 'SIGINT', 'SIGTERM'])
    process.on(signal, () => process.exit(128 + constants.signals[signal]));
  try {
    process.exitCode = await main(process.argv.slice(2));
  } catch (error) {
    if (!(error instanceof Failure || error.code?.startsWith('ERR_PARSE_ARGS'))) throw error;
    process.stderr.write(`${error.output ?? ''}\neraft: ${error.message}\n`);
    process.exitCode = 1;
  }
}
