// The measurements behind the benchmarks page, and how they are taken.
import { execFileSync } from 'node:child_process';
import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { main as benchEtcd } from '../etcd/main.js';
import type { EtcdRow, IdleUsage } from '../etcd/table.js';
import { main as benchFailover, type FailoverRow } from '../failover/main.js';
import { LARGE_DEFAULTS, type LargeResult, measureLargeDataSet } from '../large/large-data-set.js';
import type { BenchContext, CommonOptions } from '../lib/command.js';
import type { WarmupOptions } from '../lib/eraft-load.js';
import { BenchError } from '../lib/errors.js';
import { type Report, writeJson } from '../lib/report.js';
import { measureScaleOut, NODE_COUNTS, SCALE_DEFAULTS, type ScaleRow } from '../scale/scale-out.js';
import { measureBackends, SECURITY_CASES, SERVERS_SECONDS, type ServersRow } from '../servers/backends.js';
import { measureShardCounts, type ShardCountRow } from '../shards/load.js';

export const PARTS = ['etcd', 'failover', 'shards', 'scale', 'large', 'servers'] as const;
export type Part = (typeof PARTS)[number];
export type ReportOptions = CommonOptions & WarmupOptions;

/** Each part records its own conditions, because it can be repeated alone. */
export interface Conditions {
  /** The abbreviated hash of the measured commit, followed by `-dirty` if the sources differed from it. */
  readonly commit: string;
  readonly rounds: number;
  readonly seconds: number;
}

interface Measurements {
  readonly etcd: Omit<Report<EtcdRow>, 'command'> & { readonly idle: Readonly<Record<string, IdleUsage>> };
  readonly failover: { readonly rows: readonly FailoverRow[] };
  readonly shards: { readonly rows: readonly ShardCountRow[] };
  readonly scale: { readonly rows: readonly ScaleRow[] };
  readonly large: LargeResult;
  readonly servers: { readonly seconds: number; readonly rows: readonly ServersRow[] };
}

export type Results = { readonly [P in Part]: Conditions & Measurements[P] };

const MEASURE: { readonly [P in Part]: (options: ReportOptions, context: BenchContext) => Promise<Measurements[P]> } = {
  etcd: ({ rounds, seconds, warmupOps }, context) => {
    const lengths = `--rounds ${rounds} --seconds ${seconds} --warmup-ops ${warmupOps}`;
    return runCommand(benchEtcd, `--etcd go --only put,put-steady,get-linearizable ${lengths}`, context);
  },
  failover: async (_, context) => ({
    rows: (await runCommand(benchFailover, '--only stop,kill --rounds 5 --kills 5', context)).rows,
  }),
  shards: async (options, context) => ({
    rows: await measureShardCounts([1, 8, 64], { ...options, rate: 5_000 }, context),
  }),
  scale: async (options, context) => ({
    rows: await measureScaleOut(NODE_COUNTS, { ...SCALE_DEFAULTS, ...options }, context),
  }),
  large: (options, context) => measureLargeDataSet({ ...LARGE_DEFAULTS, ...options }, context),
  servers: async (options, context) => ({
    seconds: SERVERS_SECONDS,
    rows: await measureBackends(SECURITY_CASES, { ...options, seconds: SERVERS_SECONDS }, context),
  }),
};

export async function measurePart(part: Part, options: ReportOptions, context: BenchContext): Promise<Results[Part]> {
  const conditions = { commit: describeCommit(), rounds: options.rounds, seconds: options.seconds };
  const startedMs = performance.now();
  const measurements = await MEASURE[part](options, context);
  context.logProgress(`${part} took ${Math.round((performance.now() - startedMs) / 1_000)} s`);
  return { ...conditions, ...measurements };
}

/**
 * Measures the parts, and replaces each in the results file as soon as it has finished.
 *
 * @throws BenchError if a part has failed, but only after the others have run.
 */
export async function updateResults(
  file: string,
  parts: readonly Part[],
  measure: (part: Part) => Promise<object>,
): Promise<void> {
  const failures = new Map<Part, string>();
  for (const part of parts) {
    try {
      const results = { ...readSavedParts(file), [part]: await measure(part) };
      writeJson(file, Object.fromEntries(PARTS.map((name) => [name, results[name]])));
    } catch (error) {
      failures.set(part, `${part} failed: ${error}`);
    }
  }
  if (failures.size === 0) return;
  const advice = `The other results are saved. Continue with --only ${[...failures.keys()]},render`;
  throw new BenchError([...failures.values(), advice].join('\n'));
}

/** @throws BenchError if a part is missing. */
export function readResults(file: string): Results {
  const results = readSavedParts(file);
  const missing = PARTS.filter((part) => results[part]?.commit === undefined);
  if (missing.length > 0) throw new BenchError(`${file} is incomplete. Continue with --only ${missing},render`);
  return results as Results;
}

function readSavedParts(file: string): Partial<Results> {
  return existsSync(file) ? JSON.parse(readFileSync(file, 'utf8')) : {};
}

/** Ignores changes to the documentation and the results, which the report itself writes. */
function describeCommit(): string {
  const git = (...args: string[]): string => execFileSync('git', args, { encoding: 'utf8' }).trim();
  const changes = git('diff', '--name-only', 'HEAD', '--', ':!docs', ':!README.md', ':!bench/report/results.json');
  return `${git('describe', '--always')}${changes === '' ? '' : '-dirty'}`;
}

/** Runs another benchmark's command line, and returns its JSON report. */
async function runCommand(
  main: (argv: string[]) => Promise<number>,
  args: string,
  { workspace: { dir } }: BenchContext,
) {
  const file = join(dir, 'results.json');
  const exitCode = await main([...args.split(' '), '--dir', dir, '--json', file]);
  if (exitCode !== 0) throw new BenchError(`exit code ${exitCode}; the cause is printed above`);
  return { ...JSON.parse(readFileSync(file, 'utf8')), command: undefined }; // The command contains local paths.
}
