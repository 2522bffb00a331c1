// Compares the WAL writer with a bare write-and-sync loop. The Rust program `log_append` in native/core/examples
// measures both, interleaved in one process.
import { mkdirSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath, pathToFileURL } from 'node:url';
import { BenchError } from '../lib/errors.js';
import { ratio } from '../lib/report.js';
import { medianOfEach } from '../lib/rounds.js';
import type { Workplace } from '../lib/workplace.js';

export const LOG_MODES = ['cached', 'direct'] as const;
export type LogMode = (typeof LOG_MODES)[number];
export const LOG_RECORD_BYTES = [4_096, 16_384, 65_536, 262_144, 1_048_576] as const;

const EXAMPLE = 'log_append';
const ROOT = fileURLToPath(new URL('../../../', import.meta.url));

export interface AppendFigures {
  readonly perSecond: number;
  readonly p50Micros: number;
  readonly p99Micros: number;
}

/** The system names that `log_append` prints; its source describes them. */
export type AppendSystem = 'bare' | 'bare-fdatasync' | 'log' | 'log-lone';

export interface LogRow {
  readonly subject: 'log';
  readonly mode: LogMode;
  readonly recordBytes: number;
  readonly bare: AppendFigures;
  /** Only in direct mode: O_DIRECT with a separate fdatasync instead of O_DSYNC. */
  readonly bareFdatasync?: AppendFigures;
  readonly log: AppendFigures;
  /** The WAL when each record is submitted only after the previous one is durable. `log` is pipelined. */
  readonly logLone: AppendFigures;
  /** The throughput of `log` divided by that of `bare`. */
  readonly ratio: number | undefined;
}

/**
 * Parses the output of `log_append`, and groups the measurements by system.
 *
 * @throws BenchError if a line is not a valid measurement.
 */
export function parseAppends(output: string): Map<string, AppendFigures[]> {
  const bySystem = new Map<string, AppendFigures[]>();
  for (const line of output.split('\n').filter((each) => each !== '')) {
    const { system, operations, seconds, p50Micros, p99Micros } = parseLine(line);
    const figures = { perSecond: operations / seconds, p50Micros, p99Micros };
    bySystem.set(system, [...(bySystem.get(system) ?? []), figures]);
  }
  return bySystem;
}

interface AppendLine extends Omit<AppendFigures, 'perSecond'> {
  readonly system: string;
  readonly operations: number;
  readonly seconds: number;
}

function parseLine(line: string): AppendLine {
  try {
    const parsed = JSON.parse(line) as AppendLine;
    if (parsed.operations > 0 && parsed.seconds > 0) return parsed;
  } catch {
    // Reported by the error below.
  }
  throw new BenchError(`${EXAMPLE} printed ${JSON.stringify(line)}`);
}

export function logRow(mode: LogMode, recordBytes: number, output: string): LogRow {
  const bySystem = parseAppends(output);
  const of = (system: AppendSystem): AppendFigures => {
    const rounds = bySystem.get(system);
    if (rounds === undefined) throw new BenchError(`${EXAMPLE} did not measure ${system}`);
    return medianOfEach(rounds);
  };
  const bare = of('bare');
  const log = of('log');
  const more = mode === 'direct' ? { bareFdatasync: of('bare-fdatasync') } : {};
  const compared = ratio(log.perSecond, bare.perSecond);
  return { subject: 'log', mode, recordBytes, bare, ...more, log, logLone: of('log-lone'), ratio: compared };
}

/** Compiles the Rust program that takes the measurements, and returns its path. */
export async function buildLogAppend(): Promise<string> {
  const { run } = await import(pathToFileURL(join(ROOT, 'scripts/lib/commands.mjs')).href);
  try {
    await run('cargo', ['build', '--release', '--locked', '-p', 'eraft-core', '--example', EXAMPLE]);
  } catch (error) {
    const { message, output = '' } = error as Error & { output?: string };
    throw new BenchError(`cannot compile ${EXAMPLE}: ${message}\n${output}`);
  }
  return join(ROOT, 'target/release/examples', EXAMPLE);
}

export async function measureLogAppend(
  place: Workplace,
  program: string,
  plan: {
    readonly mode: LogMode;
    readonly recordBytes: number;
    readonly seconds: number;
    readonly rounds: number;
  },
): Promise<LogRow> {
  const { mode, recordBytes, seconds, rounds } = plan;
  const folder = join(place.folder, `log-${mode}-${recordBytes}`);
  mkdirSync(folder);
  try {
    const args = [folder, mode, String(recordBytes), String(seconds), String(rounds)];
    const { stdout } = await place.run(program, args);
    return logRow(mode, recordBytes, stdout);
  } finally {
    rmSync(folder, { recursive: true, force: true });
  }
}
