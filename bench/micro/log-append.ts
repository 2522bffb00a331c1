// Compares the WAL writer with a bare write-and-sync loop. The Rust program `log_append` in native/core/examples
// measures both, interleaved in one process.
import { mkdirSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath, pathToFileURL } from 'node:url';
import { BenchError } from '../lib/errors.js';
import { ratio } from '../lib/report.js';
import { medianPerMetric } from '../lib/rounds.js';
import type { Workspace } from '../lib/workspace.js';

/** Writes go through the page cache (`cached`), or bypass it with O_DIRECT (`direct`). */
export const LOG_MODES = ['cached', 'direct'] as const;
export type LogMode = (typeof LOG_MODES)[number];
export const LOG_RECORD_BYTES = [4_096, 16_384, 65_536, 262_144, 1_048_576] as const;

const EXAMPLE_NAME = 'log_append';
const ROOT = fileURLToPath(new URL('../../../', import.meta.url));

export interface AppendMetrics {
  readonly perSecond: number;
  readonly p50Micros: number;
  readonly p99Micros: number;
}

/** The system names that `log_append` prints. `bare` is the write-and-sync loop, and `log` is eraft's WAL. */
export type AppendSystem = 'bare' | 'bare-fdatasync' | 'log' | 'log-sequential';

export interface LogRow {
  readonly suite: 'log';
  readonly mode: LogMode;
  readonly recordBytes: number;
  readonly bare: AppendMetrics;
  /** Only in direct mode: O_DIRECT with a separate fdatasync instead of O_DSYNC. */
  readonly bareFdatasync?: AppendMetrics;
  readonly log: AppendMetrics;
  /** The WAL when each record is submitted only after the previous one is durable. `log` is pipelined. */
  readonly logSequential: AppendMetrics;
  /** The throughput of `log` divided by that of `bare`. */
  readonly ratio: number | undefined;
}

/**
 * Parses the output of `log_append`, and groups the measurements by system.
 *
 * @throws BenchError if a line is not a valid measurement.
 */
export function parseAppends(output: string): Map<string, AppendMetrics[]> {
  const bySystem = new Map<string, AppendMetrics[]>();
  for (const line of output.split('\n').filter((text) => text !== '')) {
    const { system, operations, seconds, p50Micros, p99Micros } = parseLine(line);
    const metrics = { perSecond: operations / seconds, p50Micros, p99Micros };
    bySystem.set(system, [...(bySystem.get(system) ?? []), metrics]);
  }
  return bySystem;
}

interface AppendLine extends Omit<AppendMetrics, 'perSecond'> {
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
  throw new BenchError(`${EXAMPLE_NAME} printed ${JSON.stringify(line)}`);
}

export function buildLogRow(mode: LogMode, recordBytes: number, output: string): LogRow {
  const bySystem = parseAppends(output);
  const medianOf = (system: AppendSystem): AppendMetrics => {
    const rounds = bySystem.get(system);
    if (rounds === undefined) throw new BenchError(`${EXAMPLE_NAME} did not measure ${system}`);
    return medianPerMetric(rounds);
  };
  const bare = medianOf('bare');
  const log = medianOf('log');
  const directOnly = mode === 'direct' ? { bareFdatasync: medianOf('bare-fdatasync') } : {};
  const throughputRatio = ratio(log.perSecond, bare.perSecond);
  return {
    suite: 'log',
    mode,
    recordBytes,
    bare,
    ...directOnly,
    log,
    logSequential: medianOf('log-sequential'),
    ratio: throughputRatio,
  };
}

/** Compiles the Rust program that takes the measurements, and returns its path. */
export async function buildLogAppend(): Promise<string> {
  const { run } = await import(pathToFileURL(join(ROOT, 'scripts/lib/commands.mjs')).href);
  try {
    await run('cargo', ['build', '--release', '--locked', '-p', 'eraft-core', '--example', EXAMPLE_NAME]);
  } catch (error) {
    const { message, output = '' } = error as Error & { output?: string };
    throw new BenchError(`cannot compile ${EXAMPLE_NAME}: ${message}\n${output}`);
  }
  return join(ROOT, 'target/release/examples', EXAMPLE_NAME);
}

export async function measureLogAppend(
  workspace: Workspace,
  program: string,
  plan: {
    readonly mode: LogMode;
    readonly recordBytes: number;
    readonly seconds: number;
    readonly rounds: number;
  },
): Promise<LogRow> {
  const { mode, recordBytes, seconds, rounds } = plan;
  const dir = join(workspace.dir, `log-${mode}-${recordBytes}`);
  mkdirSync(dir);
  try {
    const args = [dir, mode, String(recordBytes), String(seconds), String(rounds)];
    const { stdout } = await workspace.run(program, args);
    return buildLogRow(mode, recordBytes, stdout);
  } finally {
    rmSync(dir, { recursive: true, force: true });
  }
}
