// Tables of counts as text. The name of a row comes last, so that a long name does not change the other rows.
import { existsSync, readFileSync, writeFileSync } from 'node:fs';

/** Counts by row and column. */
export type Table = Record<string, Readonly<Record<string, number | undefined>>>;

const ABSENT = '-';
const COLUMN_WIDTH_MIN = 8;

/** Returns an empty table if the file does not exist. */
export function readTable(path: string): Table {
  if (!existsSync(path)) return {};
  const lines = readFileSync(path, 'utf8').split('\n');
  const [columns = [], ...rows] = lines.filter((line) => /^[^#]/.test(line)).map((line) => line.trim().split(/\s+/));
  const parseRow = (cells: string[]) =>
    Object.fromEntries(columns.map((column, i) => [column, cells[i] === ABSENT ? undefined : Number(cells[i])]));
  return Object.fromEntries(rows.map((cells) => [cells.slice(columns.length).join(' '), parseRow(cells)]));
}

export function writeTable(path: string, comment: readonly string[], columns: readonly string[], table: Table): void {
  const formatCells = (cellOf: (column: string) => string): string =>
    columns.map((column) => cellOf(column).padStart(Math.max(column.length, COLUMN_WIDTH_MIN))).join(' ');
  const rows = Object.entries(table).map(
    ([name, row]) => `${formatCells((column) => String(row[column] ?? ABSENT))}  ${name}`,
  );
  const lines = [...comment.map((line) => `# ${line}`), formatCells((column) => column), ...rows];
  writeFileSync(path, `${lines.join('\n')}\n`);
}
