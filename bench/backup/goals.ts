// Performance goals for continuous backup, import, export and restore.
import { type GoalResult, goal } from '../shards/goals.js';

export const CASES = ['throughput', 'latency', 'import', 'points', 'memory'] as const;
export type CaseName = (typeof CASES)[number];

export const GOALS = {
  throughput: goal('throughput', 'closed loop: puts/s, with backup / without', '×', 0.85, 0.95),
  p99: goal('latency', 'fixed rate: p99, with backup / without', '×', 2, 1.2),
  importRate: goal('import', 'keys/s, eraft import / eraft bench put', '×', 0.5, 1),
  ageOfOne: goal('points', 'greatest age of the newest restore point, one shard', ' s', 10, 10),
  // A restore point may interrupt writes for as long as the move of a shard may.
  pauseOfOne: goal('points', 'longest write pause, one shard', ' ms', 100, 20),
  ageOfMany: goal('points', 'greatest age of the newest restore point, many shards', ' s', 60, 60),
  pauseOfMany: goal('points', 'longest write pause, many shards', ' ms', 100, 20),
  importMemory: goal('memory', 'peak RSS of eraft import, large / small', '×', 1.2, 1.2),
  exportMemory: goal('memory', 'peak RSS of eraft export, large / small', '×', 1.2, 1.2),
  restoreMemory: goal('memory', 'peak RSS of eraft restore, large / small', '×', 1.2, 1.2),
} as const;

export function goalResult(name: keyof typeof GOALS, value: number, details: string): GoalResult {
  return { ...GOALS[name], value, details };
}
