// Runs one seed, checks the resulting histories and builds the report.
import type { RunEvent } from './faults/stage.js';
import { checkHistory, describe } from './linearizability/index.js';
import { checkShardedHistory } from './linearizability/shards.js';
import { describeOptions, type RunOptions, settingsOf } from './options.js';
import { type Chapter, type Outcome, Simulation } from './simulation.js';
import type { Spans } from './spans.js';

/** The report of a run, which a worker can send to its parent process. */
export interface Result {
  readonly seed: number;
  /** One line that starts with the name of the violated invariant. Null if the run passed. */
  readonly finding: string | null;
  /** Further information about the violation, such as a stack trace or the related operations. */
  readonly details: string;
  readonly options: string;
  readonly replay: string;
  readonly events: number;
  readonly simulatedMs: number;
  readonly realMs: number;
  readonly cpuMs: number;
  readonly operations: number;
  readonly elections: number;
  readonly faults: number;
  readonly spans: Spans;
  readonly hash: string;
}

export interface RunHow {
  /** Receives the lines of a human-readable log. */
  readonly write?: ((line: string) => void) | null;
  /** Receives the lines of the client history. */
  readonly onHistory?: ((line: string) => void) | null;
  readonly onEvent?: (event: RunEvent) => void;
}

/** Runs a simulation. Never rejects: any error is reported as a violation. */
export async function runSeed(options: RunOptions, how: RunHow = {}): Promise<Result> {
  const started = performance.now();
  const before = process.cpuUsage();
  const simulation = new Simulation(options, how.write ?? null, how.onHistory ?? undefined);
  simulation.onEvent = how.onEvent;
  const onRejection = (error: unknown): void => simulation.watch.fail('UnhandledRejection', textOf(error));
  process.on('unhandledRejection', onRejection);
  try {
    const outcome = await simulation.run();
    const { finding, details } = judge(outcome);
    const { events, simulatedMs, operations, elections, faults, spans, hash } = outcome;
    const told = { options: describeOptions(options), replay: replayOf(options) };
    const realMs = performance.now() - started;
    const { user, system } = process.cpuUsage(before);
    const cpuMs = (user + system) / 1_000;
    const numbers = { events, simulatedMs, realMs, cpuMs, operations, elections, faults, spans };
    return { seed: options.seed, finding, details, ...told, ...numbers, hash };
  } finally {
    process.off('unhandledRejection', onRejection);
  }
}

interface Verdict {
  readonly finding: string | null;
  readonly details: string;
}

function judge({ finding, chapters }: Outcome): Verdict {
  if (finding !== null) return { finding: finding.message.split('\n', 1)[0] ?? '', details: textOf(finding) };
  for (const chapter of chapters) {
    const verdict = judgeHistory(chapter);
    if (verdict.finding !== null) return verdict;
  }
  return { finding: null, details: '' };
}

function judgeHistory({ history, settled, isSharded }: Chapter): Verdict {
  const check = isSharded ? checkShardedHistory : checkHistory;
  if (check(settled).ok) return { finding: null, details: '' };
  const verdict = check(history);
  if (verdict.ok) return { finding: null, details: '' };
  const around = verdict.around.map((operation) => `  ${describe(operation)}`).join('\n');
  return { finding: `Linearizability: ${verdict.finding}`, details: around };
}

/** Returns the command that replays the run. */
export function replayOf(options: RunOptions): string {
  const settings = settingsOf(options).map((setting) => ` --set '${setting}'`);
  return `npm run test:simulate -- --seed ${options.seed}${settings.join('')}`;
}

export function textOf(error: unknown): string {
  return error instanceof Error ? (error.stack ?? error.message) : String(error);
}
