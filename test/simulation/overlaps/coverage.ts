// Counts the *pairs* that runs have reached. A pair is a phase, and an activity that has started during it.
import {
  ACTIVITIES,
  type Activity,
  COMMON_ACTIVITIES,
  FAULT_KINDS,
  isOperation,
  OPERATIONS,
  type Operation,
  operationOf,
  type Phase,
  phasesOf,
} from './names.js';

export type Pair = `${Activity} during ${Phase}`;
export type PairCounts = Partial<Record<Pair, number>>;

/** The pairs that the simulator never starts, with the reasons. docs/internals/testing.md lists them too. */
const EXCLUDED_PAIRS: Partial<Record<`${Activity} during ${Operation}`, string>> = {
  'decommission during decommission': 'the simulated administrator follows each removal to its end before the next one',
  'backup during backup': 'the workload has one backup client, whose checks assume one download at a time',
};

const ALL_PHASES = OPERATIONS.flatMap(phasesOf);

export function addPairs(total: PairCounts, counts: PairCounts): void {
  for (const [pair, count] of Object.entries(counts) as [Pair, number][]) total[pair] = (total[pair] ?? 0) + count;
}

function isExcluded(activity: Activity, phase: Phase): boolean {
  return `${activity} during ${operationOf(phase)}` in EXCLUDED_PAIRS;
}

/** Returns whether one of the activities has started during one of the phases. */
export function isReached(counts: PairCounts, activities: readonly Activity[], phases: readonly Phase[]): boolean {
  return activities.some((activity) => phases.some((phase) => `${activity} during ${phase}` in counts));
}

/**
 * Describes what the runs have not reached. Each common activity must have started during each common operation, and
 * some operation and some fault during each of its phases. Every single pair takes more runs, because some phases last
 * a few milliseconds.
 */
export function missingPairs(counts: PairCounts): string[] {
  const operations = COMMON_ACTIVITIES.filter(isOperation);
  const byOperation = operations.flatMap((operation) =>
    COMMON_ACTIVITIES.filter((activity) => !isReached(counts, [activity], phasesOf(operation))).map(
      (activity) => `${activity} during ${operation}`,
    ),
  );
  const byPhase = operations
    .flatMap(phasesOf)
    .flatMap((phase) => [
      ...(isReached(counts, OPERATIONS, [phase]) ? [] : [`any operation during ${phase}`]),
      ...(isReached(counts, FAULT_KINDS, [phase]) ? [] : [`any fault during ${phase}`]),
    ]);
  return [...byOperation.filter((pair) => !(pair in EXCLUDED_PAIRS)), ...byPhase];
}

/** Returns a table with a row for each phase, and a column for each activity. */
export function describePairs(counts: PairCounts): string {
  const labelWidth = Math.max(...ALL_PHASES.map(({ length }) => length));
  const row = (label: string, cellOf: (activity: Activity) => string): string =>
    [label.padEnd(labelWidth), ...ACTIVITIES.map((activity) => cellOf(activity).padStart(activity.length))].join(' ');
  const cell = (activity: Activity, phase: Phase): string =>
    `${counts[`${activity} during ${phase}`] ?? (isExcluded(activity, phase) ? '-' : 0)}`;
  return [
    row('started during', (activity) => activity),
    ...ALL_PHASES.map((phase) => row(phase, (activity) => cell(activity, phase))),
    ...Object.entries(EXCLUDED_PAIRS).map(([pair, reason]) => `- no ${pair}: ${reason}`),
  ].join('\n');
}
