// Servers that speak the Redis protocol, and load on them from `valkey-benchmark`.
import { findFreePorts } from '../../ts/cli/cluster/ports.js';
import { BenchError } from '../lib/errors.js';
import { requireProgram } from '../lib/programs.js';
import type { Roles } from '../lib/usage.js';
import { type Context, P50, P99, RATE } from '../runner/scenario.js';
import type { Outcome } from './driver.js';
import { EraftCluster, REDIS_FLAGS } from './eraft-cluster.js';

export interface RedisServer {
  readonly port: number;
  readonly roles: Roles;
}

/**
 * Starts Valkey or Redis with `appendfsync always`: it does one write and one fdatasync for all commands of an event-loop
 * iteration, before it replies to any of them. Rewriting of that file is disabled, which is its best case.
 */
export async function startCompetitor(
  { workspace, versions }: Context,
  name: 'Valkey' | 'Redis',
): Promise<RedisServer> {
  const program = await requireProgram(name === 'Valkey' ? 'valkey-server' : 'redis-server', workspace);
  versions[name] = /\bv=(\S+)/.exec(await workspace.run(program, ['--version']))?.[1] ?? 'unknown';
  const [port = 0] = await findFreePorts(1);
  const durability = { save: '', appendonly: 'yes', appendfsync: 'always', 'auto-aof-rewrite-percentage': 0 };
  const settings = { bind: '127.0.0.1', port, dir: workspace.child().dir, ...durability };
  const flags = Object.entries(settings).flatMap(([flag, value]) => [`--${flag}`, String(value)]);
  const server = workspace.start(program, flags);
  await server.waitUntil(() => server.stdout.includes('Ready to accept connections'));
  return { port, roles: { [name]: [server.pid] } };
}

/** Starts an eraft cluster, and returns the Redis listener of its leader. */
export async function startEraftAsRedis(context: Context, nodes: number): Promise<RedisServer> {
  const cluster = await EraftCluster.start(context, { nodes, flags: REDIS_FLAGS });
  return { port: await cluster.redisPort(await cluster.leader()), roles: await cluster.roles() };
}

export interface RedisLoad {
  /** `__rand_int__` stands for a number of twelve digits below `keys`, and `__data__` for a value of 256 bytes. */
  readonly command: string;
  readonly keys: number;
  readonly connections: number;
  readonly pipeline: number;
  /** Uses the numbers in ascending order instead of at random. */
  readonly isSequential?: boolean;
}

/** @throws BenchError if the server replies with an error, at which the program exits. */
export async function runValkeyBenchmark(
  { workspace }: Context,
  port: number,
  { command, keys, connections, pipeline, isSequential }: RedisLoad,
  operations: number,
): Promise<Outcome> {
  const flags = `-p ${port} -c ${connections} -P ${pipeline} -r ${keys} -n ${operations} -d 256 --csv`;
  const args = `${flags}${isSequential === true ? ' --sequential' : ''} ${command}`.split(' ');
  const program = await requireProgram('valkey-benchmark', workspace);
  return { operations, figures: parseValkeyBenchmark(await workspace.run(program, args)) };
}

/**
 * @param csv - A line of quoted column names, followed by a line of quoted values.
 * @throws BenchError if a required column is missing or is not a number.
 */
export function parseValkeyBenchmark(csv: string): Outcome['figures'] {
  const lines = csv.split('\n').filter((line) => line.startsWith('"'));
  const [names = [], values = []] = lines.slice(-2).map((line) => line.trim().slice(1, -1).split('","'));
  const column = (name: string): number => {
    const value = Number(values[names.indexOf(name)] ?? Number.NaN);
    if (!Number.isNaN(value)) return value;
    throw new BenchError(`the output of valkey-benchmark has no ${name} value:\n${csv}`);
  };
  return { [RATE]: column('rps'), [P50]: column('p50_latency_ms'), [P99]: column('p99_latency_ms') };
}
