// `eraft bench`: the load generator.
import { Argument, type Command } from 'commander';
import { type BenchPlan, DISTRIBUTIONS, type Distribution, WORKLOADS, type Workload } from '../bench/plan.js';
import { type CommandAction, EXIT, type ExitCode, invalidValue, UsageError } from '../exit.js';
import { type Io, writeResult } from '../io.js';
import {
  addClientFlags,
  type ClientFlags,
  integerArgument,
  resolveEndpoints,
  resolveTimeout,
  resolveTls,
  resolveToken,
} from './client-options.js';

interface BenchFlags extends ClientFlags {
  readonly connections: string;
  readonly inFlight: string;
  readonly rate: string;
  readonly duration: string;
  readonly warmup: string;
  readonly warmupOps: string;
  readonly keys: string;
  readonly keySize: string;
  readonly valueSize: string;
  readonly distribution: string;
  readonly spread?: boolean;
  readonly readPercent: string;
  readonly consistency: string;
  readonly fill: boolean;
  readonly seed: string;
}

function parseChoice<T extends string>(name: string, value: string, choices: readonly T[]): T {
  const found = choices.find((choice) => choice === value);
  if (found !== undefined) return found;
  throw invalidValue(name, value, 'it is not one of the supported values', `use one of ${choices.join(', ')}`);
}

function benchPlanFromOptions(workload: Workload, flags: BenchFlags, io: Io): BenchPlan {
  const plan: BenchPlan = {
    workload,
    endpoints: resolveEndpoints(flags, io),
    timeoutMs: resolveTimeout(flags, io),
    connections: integerArgument('--connections', flags.connections, 1, 10_000),
    inFlight: integerArgument('--in-flight', flags.inFlight, 1, 1_000_000),
    rate: integerArgument('--rate', flags.rate, 0, 10_000_000),
    seconds: integerArgument('--duration', flags.duration, 1, 86_400),
    warmupSeconds: integerArgument('--warmup', flags.warmup, 0, 86_400),
    warmupOperations: integerArgument('--warmup-ops', flags.warmupOps, 0, 1_000_000_000),
    keys: integerArgument('--keys', flags.keys, 1, 100_000_000),
    keyBytes: integerArgument('--key-size', flags.keySize, 1, 4_096),
    valueBytes: integerArgument('--value-size', flags.valueSize, 0, 1024 * 1024),
    distribution: parseChoice<Distribution>('--distribution', flags.distribution, DISTRIBUTIONS),
    spread: flags.spread === true,
    readPercent: integerArgument('--read-percent', flags.readPercent, 0, 100),
    consistency: parseChoice('--consistency', flags.consistency, ['linearizable', 'stale'] as const),
    fill: flags.fill,
    seed: integerArgument('--seed', flags.seed, 0, 2 ** 32 - 1),
  };
  const keyBytesMin = String(plan.keys - 1).length + (plan.spread === true ? 1 : 0);
  if (plan.keyBytes < keyBytesMin) {
    throw new UsageError(
      `cannot generate ${plan.keys} distinct keys of ${plan.keyBytes} bytes`,
      `each key needs at least ${keyBytesMin} bytes`,
      'raise --key-size or lower --keys',
    );
  }
  return plan;
}

async function bench(workload: Workload, flags: BenchFlags, io: Io): Promise<ExitCode> {
  const plan = benchPlanFromOptions(workload, flags, io);
  const [{ runBench }, { renderResult }] = await Promise.all([import('../bench/run.js'), import('../bench/report.js')]);
  const result = await runBench(plan, io, { token: resolveToken(flags, io), tls: resolveTls(flags, io) });
  await writeResult(io, flags, result, renderResult(result));
  return result.operations > 0 ? EXIT.ok : EXIT.failure;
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
    .option('--duration <seconds>', 'duration of the measurement', '10')
    .option('--warmup <seconds>', 'minimum duration of the warm-up before the measurement', '2')
    .option('--warmup-ops <number>', 'minimum number of successful operations in the warm-up', '0')
    .option('--keys <number>', 'number of distinct keys', '10000')
    .option('--key-size <bytes>', 'size of each key', '16')
    .option('--value-size <bytes>', 'size of each value', '128')
    .option('--distribution <kind>', `key distribution: ${DISTRIBUTIONS.join(', ')}`, 'uniform')
    .option('--spread', 'vary the first character of the keys (0-9, a-z) to spread the load across shards')
    .option('--read-percent <number>', 'percentage of reads in the mixed workload', '50')
    .option('--consistency <kind>', 'read consistency: linearizable or stale', 'linearizable')
    .option('--no-fill', 'do not write all keys before a workload that reads')
    .option('--seed <number>', 'random seed; the same seed produces the same sequence of keys', '1')
    .option('--json', 'print JSON')
    .action((workload: Workload, flags: BenchFlags) => run(() => bench(workload, flags, io)));
}
