// Runs a scenario in rounds.
//
// Two kinds of noise would otherwise decide a comparison. The machine's speed changes within seconds, so the systems
// take turns. And V8 optimizes the same code differently in each process, so every round starts new processes.
import type { Build } from '../lib/builds.js';
import { BenchError } from '../lib/errors.js';
import { combineSamples, mean } from './samples.js';
import type { Context, Sample, StartSystem } from './scenario.js';
import { formatNumber } from './tables.js';

/** A system, and the build that it runs. */
export interface Subject {
  readonly system: string;
  readonly build: Build;
  readonly start: StartSystem<unknown, string>;
}

export interface Plan {
  readonly subjects: readonly Subject[];
  readonly cases: Readonly<Record<string, unknown>>;
  /** The limit on starting a system, and on one measurement. */
  readonly timeoutMinutes: number;
  /** Returns the number of turns that each subject has for a case in a round. They share the round's `seconds`. */
  turnsOf(testCase: unknown): number;
  /** Decides after each round whether to stop. */
  isComplete(rows: readonly Row[], rounds: number): boolean;
}

/** The results of one case on one subject. */
export interface Row {
  readonly case: string;
  readonly system: string;
  readonly build: string;
  /** One sample per round, which is the mean of the round's turns. */
  readonly rounds: readonly Sample[];
}

type RunContext = Omit<Context<string>, 'build'>;

export async function runRounds(plan: Plan, context: RunContext): Promise<Row[]> {
  let rows: Row[] = [];
  for (let round = 1; ; round++) {
    const latest = await runRound(plan, round, context);
    rows = latest.map((row, i) => ({ ...row, rounds: [...(rows[i]?.rounds ?? []), ...row.rounds] }));
    if (plan.isComplete(rows, round)) return rows;
  }
}

async function runRound(plan: Plan, round: number, context: RunContext): Promise<Row[]> {
  const { subjects, cases, timeoutMinutes } = plan;
  await using workspace = context.workspace.child();
  const running = [];
  for (const subject of inTurn(subjects, round - 1)) {
    const starting = subject.start({ ...context, workspace, build: subject.build });
    running.push({ subject, measure: await withTimeout(`starting ${subject.system}`, timeoutMinutes, starting) });
  }
  const rows: Row[] = [];
  for (const [name, testCase] of Object.entries(cases)) {
    const turns = plan.turnsOf(testCase);
    const samples = new Map(subjects.map((subject) => [subject, [] as Sample[]]));
    for (let turn = 0; turn < turns; turn++) {
      for (const { subject, measure } of inTurn(running, turn)) {
        await using temporary = workspace.child();
        const turnContext = {
          ...context,
          workspace: temporary,
          build: subject.build,
          seconds: context.seconds / turns,
        };
        samples
          .get(subject)
          ?.push(await withTimeout(`measuring ${name}`, timeoutMinutes, measure(testCase, turnContext)));
      }
    }
    for (const [{ system, build }, ofTurns] of samples) {
      const sample = combineSamples(ofTurns, mean);
      context.log(`round ${round}, ${name}, ${system} (${build.name}): ${describe(sample)}`);
      rows.push({ case: name, system, build: build.name, rounds: [sample] });
    }
  }
  return rows;
}

function withTimeout<T>(activity: string, minutes: number, work: Promise<T>): Promise<T> {
  return new Promise((resolve, reject) => {
    const error = new BenchError(
      `${activity} took more than ${minutes} minutes. Raise --timeout-minutes if that is expected`,
    );
    const timer = setTimeout(reject, Math.min(minutes * 60_000, 2 ** 31 - 1), error);
    work.then(resolve, reject).finally(() => clearTimeout(timer));
  });
}

/** Reverses the order in every other turn, so that a steady change in the machine's speed favours no one. */
function inTurn<T>(list: readonly T[], turn: number): readonly T[] {
  return turn % 2 === 0 ? list : list.toReversed();
}

function describe({ figures }: Sample): string {
  return Object.entries(figures)
    .map(([name, value]) => `${name} ${formatNumber(value)}`)
    .join('; ');
}
