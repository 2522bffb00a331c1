// Benchmark output: text tables and JSON reports.
import { writeFileSync } from 'node:fs';
import type { Machine } from './machine.js';

export interface Report<R> {
  /** The version of each system, by name. */
  readonly versions: Readonly<Record<string, string>>;
  readonly machine: Machine;
  /** The start time of the run, in ISO 8601. */
  readonly date: string;
  /** The command line that reproduces the run. */
  readonly command: string;
  readonly rows: readonly R[];
}

export function writeJson(file: string | undefined, report: object): void {
  if (file !== undefined) writeFileSync(file, `${JSON.stringify(report, null, 2)}\n`);
}

/**
 * Formats a text table. Numeric columns are right-aligned and the others left-aligned. An empty row becomes an empty
 * line.
 */
export function renderTable(header: readonly string[], rows: readonly (readonly string[])[]): string {
  const widths = header.map((title, i) => Math.max(title.length, ...rows.map((row) => row[i]?.length ?? 0)));
  const numeric = header.map((_, i) => rows.every((row) => /^([-\d].*)?$/.test(row[i] ?? '')));
  const renderLine = (row: readonly string[]): string =>
    row
      .map((cell, i) => (numeric[i] === true ? cell.padStart(widths[i] ?? 0) : cell.padEnd(widths[i] ?? 0)))
      .join('  ')
      .trimEnd();
  return `${[header, widths.map((width) => '-'.repeat(width)), ...rows].map(renderLine).join('\n')}\n`;
}

const integerFormat = new Intl.NumberFormat('en-US', { maximumFractionDigits: 0 });

/**
 * Formats a number with about three significant digits and thousands separators. Returns `-` for a missing or
 * non-finite value.
 */
export function formatNumber(value: number | undefined): string {
  if (value === undefined || !Number.isFinite(value)) return '-';
  if (Math.abs(value) >= 100 || value === 0) return integerFormat.format(value);
  return value.toFixed(Math.abs(value) >= 10 ? 1 : Math.abs(value) >= 1 ? 2 : 3);
}

/** Returns `ours / theirs` rounded to three decimals, or undefined if a value is missing or `theirs` is zero. */
export function ratio(ours: number | undefined, theirs: number | undefined): number | undefined {
  if (ours === undefined || theirs === undefined || theirs === 0) return undefined;
  return Math.round((ours / theirs) * 1_000) / 1_000;
}

export function formatRatio(value: number | undefined): string {
  return value === undefined ? '-' : `${formatNumber(value)}×`;
}
