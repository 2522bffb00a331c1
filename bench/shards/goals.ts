// Performance goals for sharding. Each metric has an acceptable value and a more ambitious target.
import { formatNumber, renderTable } from '../lib/report.js';

export const CASES = ['load', 'idle', 'failover', 'move', 'split', 'restart'] as const;
export type CaseName = (typeof CASES)[number];

export interface Goal {
  readonly caseName: string;
  readonly label: string;
  readonly unit: '×' | ' ms' | ' s' | ' KB' | ' %';
  /** The worst value that still passes. */
  readonly acceptable: number;
  readonly target: number;
  readonly betterWhen: 'higher' | 'lower';
}

export const goal = (caseName: string, label: string, unit: Goal['unit'], acceptable: number, target: number): Goal => {
  return { caseName, label, unit, acceptable, target, betterWhen: target > acceptable ? 'higher' : 'lower' };
};

export const GOALS = {
  loadThroughput: goal('load', 'closed loop: throughput, many shards / one', '×', 0.5, 0.8),
  loadThroughputOfEight: goal('load', 'closed loop: throughput, 8 shards / one', '×', 0.7, 0.95),
  loadP99: goal('load', 'fixed rate: p99, many shards / one', '×', 2.5, 1.3),
  idleCpu: goal('idle', 'CPU per node, % of a core', ' %', 5, 1),
  idleMemory: goal('idle', 'private memory per group', ' KB', 50, 10),
  failover: goal('failover', 'time until all groups have a leader / election timeout', '×', 3, 1.5),
  moveGap: goal('move', 'longest time without a write', ' ms', 100, 20),
  moveP99: goal('move', 'p99 of other shards, during / before', '×', 2, 1.2),
  splitGap: goal('split', 'longest time without a write', ' ms', 50, 10),
  splitP99: goal('split', 'p99 of other shards, during / before', '×', 2, 1.2),
  restart: goal('restart', 'time until the node serves', ' s', 5, 2),
} as const;

/** Measured by `bench:scale`. */
export const SCALE_OUT_GOAL = goal('scale', 'throughput with equal CPU per node, 9 nodes / 3', '×', 2, 2.7);

export interface GoalResult extends Goal {
  readonly value: number;
  /** The raw measurements from which `value` is computed, as text. */
  readonly details: string;
}

export function goalResult(name: keyof typeof GOALS, value: number, details: string): GoalResult {
  return { ...GOALS[name], value, details };
}

export type Verdict = 'target' | 'acceptable' | 'missed';

/** Returns the strictest threshold that the value meets. */
export function verdictOf({ value, acceptable, target, betterWhen }: GoalResult): Verdict {
  const meets = (threshold: number): boolean => (betterWhen === 'higher' ? value >= threshold : value <= threshold);
  if (meets(target)) return 'target';
  return meets(acceptable) ? 'acceptable' : 'missed';
}

export function renderGoalResults(rows: readonly GoalResult[]): string {
  const lines = rows.map((row) => {
    const formatThreshold = (value: number): string => `${row.betterWhen === 'higher' ? '≥' : '≤'} ${value}${row.unit}`;
    const { caseName, label, value, unit, acceptable, target, details } = row;
    return [
      caseName,
      label,
      `${formatNumber(value)}${unit}`,
      formatThreshold(acceptable),
      formatThreshold(target),
      verdictOf(row),
      details,
    ];
  });
  return renderTable(['case', 'metric', 'measured', 'acceptable', 'target', 'verdict', 'details'], lines);
}
