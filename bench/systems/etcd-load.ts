// Generates load on etcd with its own `benchmark` tool.
import { BenchError } from '../lib/errors.js';
import { cpuMicrosOfExitedChildren } from '../lib/usage.js';
import { CLIENT_CPU, type Context, type Measure, P50, P99, RATE } from '../runner/scenario.js';
import { measureCpu, type Outcome, RateEstimates } from './driver.js';
import { EtcdCluster, etcdProgram } from './etcd-cluster.js';
import { type DataSet, KEY_BYTES, type Load } from './load.js';

/**
 * The tool reads a single key repeatedly. The keys that it writes are binary and cannot be passed as an argument, so
 * this key is written separately.
 */
const READ_KEY = 'the-key!';

/** @throws BenchError if the output reports errors or has an unexpected format. */
export function parseEtcdBenchmark(text: string): Outcome['figures'] {
  const errors = /Error distribution:\s*([\s\S]*)$/.exec(text)?.[1]?.trim();
  if (errors) throw new BenchError(`etcd returned errors: ${errors}`);
  const extract = (pattern: RegExp): number => {
    const value = Number(pattern.exec(text)?.[1]);
    if (value > 0) return value;
    throw new BenchError(`the output of etcd's benchmark tool does not match ${pattern.source}:\n${text}`);
  };
  return {
    [RATE]: extract(/Requests\/sec:\s*(\S+)/),
    [P50]: extract(/ 50% in (\S+) secs/) * 1_000,
    [P99]: extract(/ 99% in (\S+) secs/) * 1_000,
  };
}

/** Starts three members, and returns the function that measures puts or gets on their leader. */
export async function startEtcd(context: Context, { keys, valueBytes }: DataSet): Promise<Measure<Load>> {
  const [cluster, tool] = [await EtcdCluster.start(context), await etcdProgram('load', context)];
  await cluster.put(READ_KEY, new Uint8Array(valueBytes));
  const estimates = new RateEstimates();
  const putArgs = ['put', `--key-size=${KEY_BYTES}`, `--val-size=${valueBytes}`, `--key-space-size=${keys}`];
  return async (load, { workspace, seconds }) => {
    const { operation, mixedWith, callers, rate } = load;
    if (mixedWith !== undefined) return { figures: {} }; // The tool mixes operations only as transactions.
    const args = [
      ...[`--endpoints=${await cluster.leaderEndpoint()}`, '--precise'],
      ...[`--clients=${callers}`, `--conns=${load.connections ?? Math.min(callers, 100)}`],
      ...(operation === 'put' ? putArgs : ['range', READ_KEY]),
      ...(rate === undefined ? [] : [`--rate=${rate}`]),
    ];
    const run = async (operations: number): Promise<Outcome> => {
      const cpuBefore = cpuMicrosOfExitedChildren();
      const figures = parseEtcdBenchmark(await workspace.run(tool, [...args, `--total=${operations}`]));
      return {
        operations,
        figures: { ...figures, [CLIENT_CPU]: (cpuMicrosOfExitedChildren() - cpuBefore) / operations },
      };
    };
    const operations = await estimates.operationsFor(JSON.stringify(load), seconds, 100 + 10 * callers, run);
    return { figures: (await measureCpu({ members: cluster.pids }, () => run(operations))).figures };
  };
}
