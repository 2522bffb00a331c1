// Turns results into tables, for the terminal and for the documentation. Each cell is the median of the rounds.
import type { Row } from './rounds.js';
import { busyThreads, combineSamples, keysOf, median } from './samples.js';
import type { Figures, Sample } from './scenario.js';

/** A heading, followed by the rows. */
export type Table = readonly [readonly string[], ...(readonly string[])[]];

interface LabelledFigures {
  readonly labels: readonly string[];
  readonly figures: Figures;
}

const integerFormat = new Intl.NumberFormat('en-US', { maximumFractionDigits: 0 });

/** Formats a number with at least three significant digits, or as `-` if it is missing. */
export function formatNumber(value: number | undefined): string {
  if (value === undefined || !Number.isFinite(value)) return '-';
  return Math.abs(value) >= 99.95 || Number.isInteger(value) ? integerFormat.format(value) : value.toPrecision(3);
}

export const formatRatio = (value: number): string => (Number.isFinite(value) ? `${formatNumber(value)}×` : '-');

export const medianSample = ({ rounds }: Row): Sample => combineSamples(rounds, median);

/** Returns a table with one row per case and system, and one column per figure. */
export function figuresTable(rows: readonly Row[]): Table {
  const lines = rows.map((row) => ({ labels: [row.case, row.system], figures: medianSample(row).figures }));
  return tableOf(['Case', 'System'], lines);
}

/** Returns a table of the CPU time per operation, with one column per kind of thread. */
export function threadsTable(rows: readonly Row[]): Table {
  const threadsByRow = rows.map((row) => medianSample(row).threads ?? {});
  const shown = keysOf(threadsByRow.map(busyThreads)).sort();
  const lines = rows.map((row, i) => ({
    labels: [row.case, row.system],
    figures: Object.fromEntries(Object.entries(threadsByRow[i] ?? {}).filter(([name]) => shown.includes(name))),
  }));
  return tableOf(['Case', 'System'], lines, shown);
}

export function detailsTable(rows: readonly Row[]): Table {
  const lines = rows.flatMap((row) =>
    Object.entries(medianSample(row).details ?? {}).map(([label, figures]) => ({
      labels: [row.case, row.system, label],
      figures,
    })),
  );
  return tableOf(['Case', 'System', 'Part'], lines);
}

/** Returns a table of one figure, with one column per system, and the ratios to the last system. */
export function ratiosTable(rows: readonly Row[], figure: string): Table {
  const systems = [...new Set(rows.map(({ system }) => system))];
  const [others, reference] = [systems.slice(0, -1), systems.at(-1)];
  const lines = [...new Set(rows.map((row) => row.case))].map((name) => {
    const values = rows.filter((row) => row.case === name).map((row) => medianSample(row).figures[figure]);
    const ratios = values.slice(0, -1).map((value) => (value ?? Number.NaN) / (values.at(-1) ?? Number.NaN));
    return [name, ...values.map(formatNumber), ...ratios.map(formatRatio)];
  });
  return [[figure, ...systems, ...others.map((system) => `${system} / ${reference}`)], ...lines];
}

/** Omits lines without figures, and a column of labels that are all the same. */
function tableOf(
  headings: readonly string[],
  allLines: readonly LabelledFigures[],
  names = keysOf(allLines.map(({ figures }) => figures)),
): Table {
  const lines = allLines.filter(({ figures }) => Object.keys(figures).length > 0);
  const varies = (_: string, column: number): boolean => new Set(lines.map(({ labels }) => labels[column])).size > 1;
  return [
    [...headings.filter(varies), ...names],
    ...lines.map(({ labels, figures }) => [
      ...labels.filter(varies),
      ...names.map((name) => formatNumber(figures[name])),
    ]),
  ];
}

/** Formats a table as Markdown whose columns are also aligned as plain text. Numbers are aligned to the right. */
export function renderTable([heading, ...rows]: Table): string {
  const columns = heading.map((title, i) => ({
    width: Math.max(3, title.length, ...rows.map((row) => row[i]?.length ?? 0)),
    isNumeric: rows.every((row) => /^[-\d.,× ()]*$/.test(row[i] ?? '')),
  }));
  const rule = columns.map(({ width, isNumeric }) => '-'.repeat(width - 1) + (isNumeric ? ':' : '-'));
  const pad = (row: readonly string[]): string[] =>
    columns.map(({ width, isNumeric }, i) => (row[i] ?? '')[isNumeric ? 'padStart' : 'padEnd'](width));
  return [heading, rule, ...rows].map((row) => `| ${pad(row).join(' | ')} |`).join('\n');
}
