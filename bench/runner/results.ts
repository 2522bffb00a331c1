// The results of a run with their conditions, as `--json` and `--publish` save them.
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { ROOT } from '../lib/builds.js';
import type { Machine } from '../lib/machine.js';
import type { Comparison } from './comparison.js';
import type { Row } from './rounds.js';

export interface Results {
  readonly scenario: string;
  /** The start of the run, in ISO 8601. */
  readonly date: string;
  readonly machine: Machine;
  /** The versions of the competitors and of uWebSockets.js, by name. */
  readonly versions: Readonly<Record<string, string>>;
  readonly seconds: number;
  readonly warmup: number;
  readonly serveFlags: readonly string[];
  readonly options: Readonly<Record<string, number>>;
  readonly rows: readonly Row[];
  /** Only with `--against`. */
  readonly comparison?: Comparison;
}

export const publishedPath = (scenario: string): string => join(ROOT, 'bench/results', `${scenario}.json`);

export const readResults = (path: string): Results => JSON.parse(readFileSync(path, 'utf8'));

/** Rounds fractions to four significant digits, and writes each row on one line. */
export function writeResults(path: string, { rows, ...conditions }: Results): void {
  const rounded = (_: string, value: unknown): unknown =>
    typeof value === 'number' && !Number.isInteger(value) ? Number(value.toPrecision(4)) : value;
  const lines = rows.map((row) => `    ${JSON.stringify(row, rounded)}`).join(',\n');
  const text = JSON.stringify({ ...conditions, rows: [] }, rounded, 2);
  writeFileSync(path, `${text.replace('"rows": []', () => `"rows": [\n${lines}\n  ]`)}\n`);
}
