// Runs the simulation for one seed, checks the clients' histories for linearizability and builds the report.

import { FAILED_ASSERTIONS } from '../../ts/base/invariant.js';
import { loadAddon } from '../../ts/storage/native.js';
import type { CrossShardCounts } from './cross-shard-counts.js';
import type { RunEvent } from './faults/context.js';
import { checkHistory, describe } from './linearizability/index.js';
import { checkShardedHistory } from './linearizability/shards.js';
import { describeOptions, overridesOf } from './options.js';
import type { PairCounts } from './overlaps/coverage.js';
import { checkRestore, checkRestorePoints } from './restore-check.js';
import { DEFAULT_PROFILE, type ProfileSeed, type RunOptions } from './run-options.js';
import { type ClusterHistory, Simulation, type SimulationOutcome } from './simulation.js';

/** The report of a run. It is plain data, so that a worker can send it to its parent process. */
export interface RunResult extends ProfileSeed {
  /** One line that starts with the name of the violated invariant. Null if the run passed. */
  readonly violation: string | null;
  /** Further information about the violation, such as a stack trace or the related operations. */
  readonly details: string;
  /** The run's options, as text. */
  readonly options: string;
  /** The command that reproduces the run. */
  readonly replay: string;
  /** The number of events that ran in virtual time. */
  readonly events: number;
  readonly simulatedMs: number;
  readonly realMs: number;
  readonly cpuMs: number;
  /** The number of client operations. */
  readonly operations: number;
  readonly elections: number;
  /** The number of injected faults. */
  readonly faults: number;
  /** The number of snapshots, joint configurations, splits and rebuilds that began while faults were injected. */
  readonly longOperations: number;
  /** See `SimulationOutcome`. */
  readonly hasExcusedStall: boolean;
  /** Counts of the run's cross-shard activity. */
  readonly crossShardCounts: CrossShardCounts;
  /** How often each operation or fault started during each phase of a long operation. */
  readonly pairs: PairCounts;
  /** A hash of all events of the run, which is equal for identical runs. */
  readonly hash: string;
}

export interface RunHooks {
  /** Receives the lines of a human-readable log. */
  readonly write?: ((line: string) => void) | null;
  /** Receives each call and result of a client operation, as a line of JSON. */
  readonly onHistory?: ((line: string) => void) | null;
  readonly onEvent?: (event: RunEvent) => void;
}

/** Runs a simulation. Never rejects: any error is reported as a violation. */
export async function runSeed(options: RunOptions, hooks: RunHooks = {}): Promise<RunResult> {
  const started = performance.now();
  const cpuBefore = process.cpuUsage();
  const simulation = new Simulation(options, hooks.write ?? null, hooks.onHistory ?? undefined);
  simulation.onEvent = hooks.onEvent;
  const onRejection = (error: unknown): void => simulation.checker.fail('UnhandledRejection', errorText(error));
  process.on('unhandledRejection', onRejection);
  // A client or a request handler turns a failed assertion into an error, which a workload would take for a fault.
  const onAssertion = (error: unknown): void => simulation.checker.fail('Assertion', errorText(error));
  FAILED_ASSERTIONS.subscribe(onAssertion);
  loadAddon().takePanic(); // starts the recording, and forgets the panics of earlier runs
  try {
    const outcome = await simulation.run();
    const verdict = await checkOutcome(outcome);
    // The restore checks run nodes and clients too.
    const lateViolation = verdict.violation === null ? simulation.checker.violation : null;
    const { violation, details } = checkPanics() ?? (lateViolation === null ? verdict : verdictOf(lateViolation));
    const { events, simulatedMs, operations, elections, faults, longOperations, crossShardCounts, pairs, hash } =
      outcome;
    const reproduction = { options: describeOptions(options), replay: replayCommand(options) };
    const realMs = performance.now() - started;
    const { user, system } = process.cpuUsage(cpuBefore);
    const cpuMs = (user + system) / 1_000;
    const counters = { events, simulatedMs, realMs, cpuMs, operations, elections, faults, longOperations };
    const { profile, seed } = options;
    const coverage = { hasExcusedStall: outcome.hasExcusedStall, crossShardCounts, pairs };
    return { profile, seed, violation, details, ...reproduction, ...counters, ...coverage, hash };
  } finally {
    process.off('unhandledRejection', onRejection);
    FAILED_ASSERTIONS.unsubscribe(onAssertion);
  }
}

interface Verdict {
  readonly violation: string | null;
  readonly details: string;
}

async function checkOutcome({ violation, histories, backups, backupHistory }: SimulationOutcome): Promise<Verdict> {
  if (violation !== null) return verdictOf(violation);
  for (const clusterHistory of histories) {
    const verdict = checkLinearizability(clusterHistory);
    if (verdict.violation !== null) return verdict;
  }
  try {
    for (const backup of backups) await checkRestore(backup);
    await checkRestorePoints(backupHistory);
  } catch (error) {
    return verdictOf(error);
  }
  return { violation: null, details: '' };
}

/** A panic in the addon, such as a failed assertion, takes precedence over the violations that it may have caused. */
function checkPanics(): Verdict | undefined {
  const panic = loadAddon().takePanic();
  return panic === null ? undefined : { violation: `Panic: ${panic.replaceAll('\n', ' ')}`, details: '' };
}

function verdictOf(error: unknown): Verdict {
  const message = error instanceof Error ? error.message : String(error);
  return { violation: message.split('\n', 1)[0] ?? '', details: errorText(error) };
}

/**
 * Checks `resolved` first. It is a copy of `history` in which each write with an unknown outcome has the outcome that
 * the Raft log implies, which makes it much cheaper to check. Those outcomes may be wrong, so a violation counts only
 * if `history` has one too.
 */
function checkLinearizability({ history, resolved, isSharded }: ClusterHistory): Verdict {
  const check = isSharded ? checkShardedHistory : checkHistory;
  if (check(resolved).ok) return { violation: null, details: '' };
  const verdict = check(history);
  if (verdict.ok) return { violation: null, details: '' };
  const related = verdict.related.map((operation) => `  ${describe(operation)}`).join('\n');
  return { violation: `Linearizability: ${verdict.violation}`, details: related };
}

/** Returns the command that replays the run. */
export function replayCommand(options: RunOptions): string {
  // The options that differ from those that the seed generates.
  const settings = overridesOf(options).map((setting) => ` --set '${setting}'`);
  const profile = options.profile === DEFAULT_PROFILE ? '' : ` --profile ${options.profile}`;
  return `npm run test:simulate --${profile} --seed ${options.seed}${settings.join('')}`;
}

export function errorText(error: unknown): string {
  return error instanceof Error ? (error.stack ?? error.message) : String(error);
}
