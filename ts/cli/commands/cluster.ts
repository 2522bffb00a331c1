// `eraft cluster` runs a local development cluster under one supervisor, as `npm start` does.

import type { CliCommand } from '../command.js';
import { bytes, logLevel as logLevelType, readLease } from '../config/option-types.js';
import { DIR_FLAGS } from '../config/options.js';
import type { ExitCode } from '../exit.js';
import type { Io } from '../io.js';
import { addSetCommand, READ_LEASE_HELP } from './cluster-set.js';
import { integerArgument, typedArgument } from './number-options.js';

interface ClusterFlags {
  readonly nodes?: string;
  readonly shards: string;
  readonly dir: string;
  readonly clientPortBase: string;
  readonly peerPortBase: string;
  readonly redisPortBase?: string;
  readonly readLeaseMs?: string;
  readonly memoryBytes?: string;
  readonly logLevel: string;
}

/** The largest local cluster that can be started. */
const NODES_MAX = 10;
const SHARDS_MAX = 1_000;
const PORT_MAX = 65_535;

async function cluster(flags: ClusterFlags, io: Io): Promise<ExitCode> {
  const clientPortBase = parsePortBase('--client-port-base', flags.clientPortBase);
  const peerPortBase = parsePortBase('--peer-port-base', flags.peerPortBase);
  const redisPortBase =
    flags.redisPortBase === undefined ? undefined : parsePortBase('--redis-port-base', flags.redisPortBase);
  const nodes = flags.nodes === undefined ? undefined : integerArgument('--nodes', flags.nodes, 1, NODES_MAX);
  const shards = integerArgument('--shards', flags.shards, 1, SHARDS_MAX);
  const readLeaseMs =
    flags.readLeaseMs === undefined ? undefined : typedArgument('--read-lease-ms', flags.readLeaseMs, readLease);
  const logLevel = typedArgument('--log-level', flags.logLevel, logLevelType);
  const memoryBytes =
    flags.memoryBytes === undefined ? undefined : typedArgument('--memory-bytes', flags.memoryBytes, bytes(1));
  const ports = { clientPortBase, peerPortBase, redisPortBase };
  const { runCluster } = await import('../cluster/local-cluster.js');
  return runCluster({ dataDir: flags.dir, nodes, shards, ...ports, readLeaseMs, memoryBytes, logLevel }, io);
}

/** Leaves a port for each further node above the base. */
function parsePortBase(name: string, value: string): number {
  return integerArgument(name, value, 0, PORT_MAX - (NODES_MAX - 1));
}

export function addClusterCommand(program: CliCommand): void {
  const { environment } = program.context.io;
  const command = program
    .command('cluster')
    .description('run a development cluster on this machine, or change a setting of any cluster (cluster set)')
    .option('--nodes <count>', 'number of nodes (default: 3, or the size of the cluster in the data directory)')
    .option('--shards <count>', 'number of shards; the ranges are even for keys that start with a-z or 0-9', '1')
    .option(`${DIR_FLAGS} <path>`, 'directory for the data of all nodes', environment.ERAFT_DIR ?? './eraft-data')
    .option('--client-port-base <port>', 'first of the consecutive client ports; 0 picks free ports', '2460')
    .option('--peer-port-base <port>', 'first of the consecutive peer ports; 0 picks free ports', '2470')
    .option(
      '--redis-port-base <port>',
      'also serve the Redis protocol, on consecutive ports from this one; 0 picks free ports',
    )
    .option(
      '--memory-bytes <bytes>',
      'memory budget of all nodes together, at least 256MiB for each (default: that of one eraft serve)',
      environment.ERAFT_MEMORY_BYTES,
    )
    .option('--read-lease-ms <ms>', `initial ${READ_LEASE_HELP}`)
    .option(`--log-level ${logLevelType.placeholder}`, 'the lowest level that is logged', 'warn')
    .run(cluster);
  addSetCommand(command);
}
