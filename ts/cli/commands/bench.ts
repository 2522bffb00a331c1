// `eraft bench`: the load generator.

import { access, constants, stat, writeFile } from 'node:fs/promises';
import { dirname } from 'node:path';
import { Argument, type Command, Option } from 'commander';
import { SPREAD_PREFIX_BYTES } from '../bench/keys.js';
import {
  type BenchPlan,
  DISTRIBUTIONS,
  type Distribution,
  isYcsb,
  type Sweep,
  WORKLOADS,
  type Workload,
  YCSB_WORKLOADS,
} from '../bench/plan.js';
import { type CommandAction, EXIT, type ExitCode, invalidValue, UsageError } from '../exit.js';
import { type Io, write, writeResult } from '../io.js';
import {
  addClientFlags,
  type ClientFlags,
  integerArgument,
  resolveEndpoints,
  resolveTimeout,
  resolveTls,
  resolveToken,
} from './client-options.js';

const RATE_MAX = 10_000_000;

interface BenchFlags extends ClientFlags {
  readonly connections: string;
  readonly inFlight: string;
  readonly rate: string;
  readonly sweep?: string;
  readonly report?: string;
  readonly duration: string;
  readonly warmup: string;
  readonly warmupOps: string;
  readonly keys: string;
  readonly keySize: string;
  readonly valueSize?: string;
  readonly distribution?: Distribution;
  readonly spread?: boolean;
  readonly readPercent?: string;
  readonly consistency: BenchPlan['consistency'];
  readonly fill: boolean;
  readonly seed: string;
}

function benchPlanFromOptions(workload: Workload, flags: BenchFlags, io: Io): BenchPlan {
  if (flags.readPercent !== undefined && workload !== 'mixed') {
    throw new UsageError(
      `--read-percent does not apply to the ${workload} workload`,
      'that workload has a fixed percentage of reads',
      'use the mixed workload, or remove --read-percent',
    );
  }
  // A YCSB record has ten fields of 100 bytes.
  const defaults = isYcsb(workload)
    ? { valueSize: '1000', distribution: YCSB_WORKLOADS[workload].distribution }
    : { valueSize: '128', distribution: 'uniform' as const };
  const plan: BenchPlan = {
    workload,
    endpoints: resolveEndpoints(flags, io),
    timeoutMs: resolveTimeout(flags, io),
    connections: integerArgument('--connections', flags.connections, 1, 10_000),
    inFlight: integerArgument('--in-flight', flags.inFlight, 1, 1_000_000),
    rate: integerArgument('--rate', flags.rate, 0, RATE_MAX),
    seconds: integerArgument('--duration', flags.duration, 1, 86_400),
    warmupSeconds: integerArgument('--warmup', flags.warmup, 0, 86_400),
    warmupOperations: integerArgument('--warmup-ops', flags.warmupOps, 0, 1_000_000_000),
    keys: integerArgument('--keys', flags.keys, 1, 100_000_000),
    keyBytes: integerArgument('--key-size', flags.keySize, 1, 4_096),
    valueBytes: integerArgument('--value-size', flags.valueSize ?? defaults.valueSize, 0, 1024 * 1024),
    distribution: flags.distribution ?? defaults.distribution,
    spread: flags.spread === true,
    readPercent: integerArgument('--read-percent', flags.readPercent ?? '50', 0, 100),
    consistency: flags.consistency,
    fill: flags.fill,
    seed: integerArgument('--seed', flags.seed, 0, 2 ** 32 - 1),
  };
  // The number in a YCSB key is a 32-bit hash.
  const keyBytesMin =
    String(isYcsb(workload) ? 2 ** 32 - 1 : plan.keys - 1).length + (plan.spread === true ? SPREAD_PREFIX_BYTES : 0);
  if (plan.keyBytes < keyBytesMin) {
    throw new UsageError(
      `cannot generate ${plan.keys} distinct keys of ${plan.keyBytes} bytes`,
      `each key needs at least ${keyBytesMin} bytes`,
      isYcsb(workload) ? 'raise --key-size' : 'raise --key-size or lower --keys',
    );
  }
  return plan;
}

function sweepFromOption(text: string): Sweep {
  if (text === 'auto') return text;
  return text.split(',').map((rate) => integerArgument('--sweep', rate, 1, RATE_MAX));
}

/** A mistyped path should fail before a long run, and not after it. */
async function checkReportPath(path: string): Promise<void> {
  const existing = await stat(path).catch(() => undefined);
  if (path === '' || path.endsWith('/') || existing?.isDirectory() === true)
    throw invalidValue('--report', path, 'it is not the path of a file', 'name a file, such as report.html');
  await access(existing === undefined ? dirname(path) : path, constants.W_OK);
}

async function bench(workload: Workload, flags: BenchFlags, io: Io): Promise<ExitCode> {
  const plan = benchPlanFromOptions(workload, flags, io);
  const sweep = flags.sweep === undefined ? [plan.rate] : sweepFromOption(flags.sweep);
  if (flags.report !== undefined) await checkReportPath(flags.report);
  const [{ runBench }, { describeMisses, renderResult, renderSweep }] = await Promise.all([
    import('../bench/run.js'),
    import('../bench/report.js'),
  ]);
  const { results, interrupted } = await runBench(plan, sweep, io, {
    token: resolveToken(flags, io),
    tls: resolveTls(flags, io),
  });
  if (flags.sweep === undefined) await writeResult(io, flags, results[0], renderResult(results[0]));
  else await writeResult(io, flags, { steps: results, interrupted }, renderSweep(results, interrupted));
  const withMisses = results.find(({ misses }) => misses > 0);
  if (flags.json === true && withMisses) await write(io.stderr, `eraft: ${describeMisses(withMisses)}\n`);
  if (flags.report !== undefined) {
    const { renderHtmlReport } = await import('../bench/html-report.js');
    await writeFile(flags.report, await renderHtmlReport(results, interrupted && flags.sweep !== undefined));
  }
  return results.every(({ operations }) => operations > 0) ? EXIT.ok : EXIT.failure;
}

export function addBenchCommand(program: Command, io: Io, run: (action: CommandAction) => void): void {
  addClientFlags(
    program.command('bench').addArgument(new Argument('<workload>', 'the operations to run').choices([...WORKLOADS])),
  )
    .description('benchmark a cluster; writes numbered keys and does not delete them afterwards')
    .option('--connections <number>', 'number of connections, each with its own client', '8')
    .option('--in-flight <number>', 'operations in flight per connection; with --rate, the upper limit', '64')
    .option(
      '--rate <number>',
      'operations per second (open loop); 0 sends the next operation after each response (closed loop)',
      '0',
    )
    .addOption(
      new Option(
        '--sweep <rates>',
        'measure each of these comma-separated rates; "auto" chooses rates up to the throughput of a closed loop',
      ).conflicts('rate'),
    )
    .option('--duration <seconds>', 'duration of the measurement', '10')
    .option('--warmup <seconds>', 'minimum duration of the warm-up before the measurement', '2')
    .option('--warmup-ops <number>', 'minimum number of successful operations in the warm-up', '0')
    .option('--keys <number>', 'number of distinct keys', '10000')
    .option('--key-size <bytes>', 'size of each key', '16')
    .option('--value-size <bytes>', 'size of each value (default: 128, or 1000 for YCSB)')
    .addOption(
      new Option('--distribution <kind>', 'key distribution; by default uniform, or that of the YCSB workload').choices(
        DISTRIBUTIONS,
      ),
    )
    .option('--spread', 'vary the first two characters of the keys (0-9, a-z) to spread the load across shards')
    .option('--read-percent <number>', 'percentage of reads in the mixed workload (default: 50)')
    .addOption(
      new Option('--consistency <kind>', 'read consistency').choices(['linearizable', 'stale']).default('linearizable'),
    )
    .option('--no-fill', 'do not write all keys before a workload that reads')
    .option('--seed <number>', 'random seed; the same seed produces the same sequence of keys', '1')
    .option('--report <file>', 'also write a self-contained HTML report with charts')
    .option('--json', 'print JSON')
    .action((workload: Workload, flags: BenchFlags) => run(() => bench(workload, flags, io)));
}
