// Runs the simulator for many seeds in parallel worker processes. If a worker dies, its current seed is reported as
// failed.
import { type ChildProcess, fork } from 'node:child_process';
import { fileURLToPath } from 'node:url';
import type { Job } from './job.js';
import { applySettings, describeOptions, drawOptions } from './options.js';
import type { ProfileSeed } from './run-options.js';
import { type RunResult, replayCommand } from './run-seed.js';

const WORKER_PATH = fileURLToPath(new URL('./job.js', import.meta.url));
/**
 * The real time after which a run is aborted. Catches code that loops without returning to the simulator. A run that
 * keeps producing events is ended by the event limit in time-stepper.ts instead.
 */
const WATCHDOG_MS = 15 * 60_000;
/**
 * The Node.js flags of a worker. Most objects are short-lived, so the young generation (semi-space) is large. GC is
 * single-threaded because every core has a worker.
 */
const WORKER_FLAGS = ['--enable-source-maps', '--no-warnings', '--max-semi-space-size=64', '--single-threaded-gc'];

export interface JobsOptions {
  /** The number of worker processes. */
  readonly jobs: number;
  /** `name=value` overrides of the run options, which are otherwise drawn at random from the seed. */
  readonly settings: readonly string[];
  /** Returns the next seed, or null if there are no more. */
  readonly next: () => ProfileSeed | null;
  readonly onResult: (result: RunResult) => void;
}

export async function runJobs(options: JobsOptions): Promise<void> {
  await Promise.all(Array.from({ length: options.jobs }, () => runWorker(options)));
}

async function runWorker({ settings, next, onResult }: JobsOptions): Promise<void> {
  let child: ChildProcess | null = null;
  for (let seed = next(); seed !== null; seed = next()) {
    child ??= fork(WORKER_PATH, { execArgv: WORKER_FLAGS });
    const result = await runInWorker(child, { ...seed, settings });
    // An empty hash (of the run's events) comes only from `workerFailure`: the worker hung or died, and must be
    // replaced.
    if (result.hash === '') {
      child.kill('SIGKILL');
      child = null;
    }
    onResult(result);
  }
  child?.disconnect();
}

function runInWorker(child: ChildProcess, job: Job): Promise<RunResult> {
  return new Promise((resolve) => {
    const settle = (result: RunResult): void => {
      clearTimeout(timer);
      child.removeAllListeners();
      resolve(result);
    };
    const timer = setTimeout(
      () => settle(workerFailure(job, `Watchdog: the run did not finish within ${WATCHDOG_MS} ms`)),
      WATCHDOG_MS,
    );
    child.on('message', (result) => settle(result as RunResult));
    child.on('exit', (code, signal) => settle(workerFailure(job, `Process: the worker exited with ${signal ?? code}`)));
    child.send(job);
  });
}

/** Returns the result for a worker that hung or died. Its empty `hash` tells `runWorker` to replace the worker. */
function workerFailure({ profile, seed, settings }: Job, violation: string): RunResult {
  const options = applySettings(drawOptions(seed, profile), settings);
  const counters = { events: 0, simulatedMs: 0, realMs: 0, cpuMs: 0, operations: 0, elections: 0, faults: 0 };
  const reproduction = { options: describeOptions(options), replay: replayCommand(options) };
  const coverage = { longOperations: 0, hasExcusedStall: false, crossShardCounts: {}, pairs: {} };
  return { profile, seed, violation, details: '', ...reproduction, ...counters, ...coverage, hash: '' };
}
