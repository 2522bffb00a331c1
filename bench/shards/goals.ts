// What shards may cost: each figure with its floor and its aim.
import { figure, table } from '../lib/report.js';

export const PARTS = ['load', 'idle', 'death', 'move', 'split', 'restart'] as const;
export type Part = (typeof PARTS)[number];

export interface Goal {
  readonly part: string;
  readonly what: string;
  readonly unit: '×' | ' ms' | ' s' | ' KB' | ' %';
  /** Good enough, and what is to be reached. */
  readonly floor: number;
  readonly aim: number;
  readonly isBetter: 'more' | 'less';
}

export const goal = (part: string, what: string, unit: Goal['unit'], floor: number, aim: number): Goal => {
  return { part, what, unit, floor, aim, isBetter: aim > floor ? 'more' : 'less' };
};

export const GOALS = {
  loadSteady: goal('load', 'steady: throughput, many shards / one', '×', 0.7, 0.95),
  loadP99: goal('load', 'steady: p99, one shard / many', '×', 0.7, 0.95),
  loadThroughput: goal('load', 'full: throughput, many shards / one', '×', 0.7, 0.95),
  idleProcessor: goal('idle', 'of a core, a node', ' %', 5, 1),
  idleMemory: goal('idle', 'memory for a group', ' KB', 50, 10),
  death: goal('death', 'until all groups lead, / election timeout', '×', 3, 1.5),
  moveGap: goal('move', 'longest time without a write', ' ms', 100, 20),
  moveP99: goal('move', 'p99 of other shards, meanwhile / before', '×', 2, 1.2),
  splitGap: goal('split', 'longest time without a write', ' ms', 50, 10),
  splitP99: goal('split', 'p99 of other shards, meanwhile / before', '×', 2, 1.2),
  restart: goal('restart', 'until it serves', ' s', 5, 2),
} as const;

export interface Row extends Goal {
  readonly value: number;
  /** What it was made of. */
  readonly from: string;
}

export function rowOf(name: keyof typeof GOALS, value: number, from: string): Row {
  return { ...GOALS[name], value, from };
}

export type Verdict = 'aim' | 'floor' | 'missed';

/** Which of the two is reached. */
export function verdictOf({ value, floor, aim, isBetter }: Row): Verdict {
  const reaches = (bound: number): boolean => (isBetter === 'more' ? value >= bound : value <= bound);
  if (reaches(aim)) return 'aim';
  return reaches(floor) ? 'floor' : 'missed';
}

export function render(rows: readonly Row[]): string {
  const lines = rows.map((row) => {
    const bound = (value: number): string => `${row.isBetter === 'more' ? '≥' : '≤'} ${value}${row.unit}`;
    const { part, what, value, unit, floor, aim, from } = row;
    return [part, what, `${figure(value)}${unit}`, bound(floor), bound(aim), verdictOf(row), from];
  });
  return table(['part', 'figure', 'found', 'floor', 'aim', 'reached', 'from'], lines);
}
