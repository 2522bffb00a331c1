// Performance goals for sharding. Each metric has an acceptable value and a more ambitious target.
import { figure, table } from '../lib/report.js';

export const PARTS = ['load', 'idle', 'death', 'move', 'split', 'restart'] as const;
export type Part = (typeof PARTS)[number];

export interface Goal {
  readonly part: string;
  readonly what: string;
  readonly unit: '×' | ' ms' | ' s' | ' KB' | ' %';
  /** The worst value that still passes. */
  readonly floor: number;
  readonly aim: number;
  readonly isBetter: 'higher' | 'lower';
}

export const goal = (part: string, what: string, unit: Goal['unit'], floor: number, aim: number): Goal => {
  return { part, what, unit, floor, aim, isBetter: aim > floor ? 'higher' : 'lower' };
};

export const GOALS = {
  loadSteady: goal('load', 'fixed rate: throughput, many shards / one', '×', 0.7, 0.95),
  loadP99: goal('load', 'fixed rate: p99, one shard / many', '×', 0.7, 0.95),
  loadThroughput: goal('load', 'closed loop: throughput, many shards / one', '×', 0.7, 0.95),
  idleProcessor: goal('idle', 'CPU per node, % of a core', ' %', 5, 1),
  idleMemory: goal('idle', 'memory per group', ' KB', 50, 10),
  death: goal('death', 'time until all groups have a leader / election timeout', '×', 3, 1.5),
  moveGap: goal('move', 'longest time without a write', ' ms', 100, 20),
  moveP99: goal('move', 'p99 of other shards, during / before', '×', 2, 1.2),
  splitGap: goal('split', 'longest time without a write', ' ms', 50, 10),
  splitP99: goal('split', 'p99 of other shards, during / before', '×', 2, 1.2),
  restart: goal('restart', 'time until the node serves', ' s', 5, 2),
} as const;

export interface Row extends Goal {
  readonly value: number;
  /** The raw measurements from which `value` is computed, as text. */
  readonly from: string;
}

export function rowOf(name: keyof typeof GOALS, value: number, from: string): Row {
  return { ...GOALS[name], value, from };
}

export type Verdict = 'target' | 'acceptable' | 'missed';

/** Returns the strictest threshold that the value meets. */
export function verdictOf({ value, floor, aim, isBetter }: Row): Verdict {
  const reaches = (bound: number): boolean => (isBetter === 'higher' ? value >= bound : value <= bound);
  if (reaches(aim)) return 'target';
  return reaches(floor) ? 'acceptable' : 'missed';
}

export function render(rows: readonly Row[]): string {
  const lines = rows.map((row) => {
    const bound = (value: number): string => `${row.isBetter === 'higher' ? '≥' : '≤'} ${value}${row.unit}`;
    const { part, what, value, unit, floor, aim, from } = row;
    return [part, what, `${figure(value)}${unit}`, bound(floor), bound(aim), verdictOf(row), from];
  });
  return table(['case', 'metric', 'measured', 'acceptable', 'target', 'verdict', 'details'], lines);
}
