// eraft cluster: some nodes on this machine under one supervisor, as `npm start` runs them; and settings of any cluster.
import { Argument, type Command } from 'commander';
import type { Client } from '../../client/client.js';
import { choice } from '../config/kinds.js';
import { EXIT, type ExitCode, UsageError } from '../exit.js';
import { type Io, write } from '../io.js';
import type { Action } from '../program.js';
import { patiently } from '../progress.js';
import { configurationText } from './shard.js';
import { type ClientFlags, oddNumber, TIMEOUT_MS, wholeNumber, withClientFlags } from './shared.js';

interface ClusterFlags {
  readonly nodes?: string;
  readonly shards: string;
  readonly dataDir: string;
  readonly clientPortBase: string;
  readonly peerPortBase: string;
  readonly redisPortBase?: string;
  readonly logLevel: string;
}

/** On one machine. */
const NODES_MAX = 10;
const SHARDS_MAX = 1_000;

async function cluster(flags: ClusterFlags, io: Io): Promise<ExitCode> {
  const clientPortBase = portBase('--client-port-base', flags.clientPortBase);
  const peerPortBase = portBase('--peer-port-base', flags.peerPortBase);
  const redisPortBase =
    flags.redisPortBase === undefined ? undefined : portBase('--redis-port-base', flags.redisPortBase);
  const nodes = flags.nodes === undefined ? undefined : wholeNumber('--nodes', flags.nodes, 1, NODES_MAX);
  const shards = wholeNumber('--shards', flags.shards, 1, SHARDS_MAX);
  let logLevel: string;
  try {
    logLevel = String(choice('debug', 'info', 'warn', 'error', 'silent').parse(flags.logLevel));
  } catch (error) {
    throw new UsageError(
      `bad value ${JSON.stringify(flags.logLevel)} for --log-level`,
      `it ${(error as Error).message}`,
      'correct it',
    );
  }
  const { runCluster } = await import('../cluster/local-cluster.js');
  return runCluster(
    { dataDir: flags.dataDir, nodes, shards, clientPortBase, peerPortBase, redisPortBase, logLevel },
    io,
  );
}

function portBase(name: string, given: string): number {
  return wholeNumber(name, given, 0, 65_536 - NODES_MAX);
}

/** Settings that all nodes share, by the names that `eraft cluster set` knows. */
const SETTINGS = {
  replicas: (value: string) => {
    const count = oddNumber('replicas', value);
    return (client: Client) => client.cluster.setReplicas(count);
  },
} as const;

export function addCluster(program: Command, io: Io, run: (action: Action) => void): void {
  const command = program
    .command('cluster')
    .description('run a cluster on this machine, for development')
    .option('--nodes <count>', 'how many nodes: 3, or as many as there are data of')
    .option('--shards <count>', 'split the store into so many shards, evenly for keys of small letters and digits', '1')
    .option('--data-dir <path>', 'where the data of all nodes lives', io.environment.ERAFT_DATA_DIR ?? './eraft-data')
    .option('--client-port-base <port>', 'clients reach the nodes at this port and the next ones; 0: free ones', '2460')
    .option(
      '--peer-port-base <port>',
      'the nodes reach each other at this port and the next ones; 0: free ones',
      '2470',
    )
    .option('--redis-port-base <port>', 'serve clients of Redis too, at this port and the next ones; 0: free ones')
    .option('--log-level <level>', 'debug, info, warn, error or silent', 'warn')
    .action((flags: ClusterFlags) => run(() => cluster(flags, io)));
  withClientFlags(command.command('set'))
    .addArgument(new Argument('<setting>', 'replicas: how many nodes have each shard').choices(Object.keys(SETTINGS)))
    .argument('<value>')
    .description('change a setting of a running cluster')
    .action((setting: keyof typeof SETTINGS, value: string, flags: ClientFlags) =>
      run(async () => {
        const found = await patiently(flags, io, SETTINGS[setting](value), TIMEOUT_MS);
        await write(
          io.stderr,
          'eraft: shards move now, except those that were moved by hand: eraft status shows them\n',
        );
        await write(io.stdout, configurationText(found, true));
        return EXIT.ok;
      }),
    );
}
