// The measurements behind the benchmarks page, and how they are taken.
import { execFileSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { main as benchEtcd } from '../etcd/main.js';
import type { EtcdRow, IdleUsage } from '../etcd/table.js';
import { main as benchFailover, type FailoverRow } from '../failover/main.js';
import type { BenchContext, CommonOptions } from '../lib/command.js';
import { BenchError } from '../lib/errors.js';
import type { Report } from '../lib/report.js';
import { measureShardCounts, type ShardCountRow } from '../shards/load.js';

export interface Results {
  /** The abbreviated hash of the measured commit, followed by `-dirty` if the sources differed from it. */
  readonly commit: string;
  readonly rounds: number;
  readonly seconds: number;
  readonly etcd: Omit<Report<EtcdRow>, 'command'> & { readonly idle: Readonly<Record<string, IdleUsage>> };
  readonly failover: readonly FailoverRow[];
  readonly shards: readonly ShardCountRow[];
}

export async function measure({ rounds, seconds }: CommonOptions, context: BenchContext): Promise<Results> {
  const commit = execFileSync('git', ['describe', '--always', '--dirty'], { encoding: 'utf8' }).trim();
  const run = async (bench: (argv: string[]) => Promise<number>, args: string) => {
    const { dir } = context.workspace;
    const file = join(dir, 'results.json');
    if ((await bench([...args.split(' '), '--dir', dir, '--json', file])) !== 0)
      throw new BenchError('a benchmark failed, so the page was not changed');
    return { ...JSON.parse(readFileSync(file, 'utf8')), command: undefined }; // The command contains local paths.
  };
  const workloads = 'put,put-steady,get-linearizable';
  return {
    commit,
    rounds,
    seconds,
    etcd: await run(benchEtcd, `--etcd go --only ${workloads} --rounds ${rounds} --seconds ${seconds}`),
    failover: (await run(benchFailover, '--only stop,kill --rounds 5 --kills 5')).rows,
    shards: await measureShardCounts([1, 8, 64], { rounds, seconds, rate: 5_000 }, context),
  };
}
