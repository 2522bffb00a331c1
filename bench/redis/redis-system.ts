// The systems that redis-benchmark drives: a Redis server that syncs before it replies, and eraft's Redis listener.
import { mkdirSync } from 'node:fs';
import { join } from 'node:path';
import { choosePorts } from '../../ts/cli/cluster/ports.js';
import type { ClusterStatus } from '../../ts/proto/status.js';
import type { BenchContext } from '../lib/command.js';
import { EraftCluster } from '../lib/eraft-cluster.js';
import type { LoadMetrics } from '../lib/eraft-load.js';
import { BenchError } from '../lib/errors.js';
import { CpuMeter } from '../lib/processes.js';
import type { Workspace } from '../lib/workspace.js';
import type { RedisPrograms } from './redis-programs.js';
import { parseRedisBenchmark } from './redis-tool.js';
import { CONNECTIONS, type RedisBenchSystem, type Scenario, type SystemName, VALUE_BYTES } from './systems.js';

/** Writes keys in the format of redis-benchmark: `key:` followed by twelve digits. */
const FILL_SCRIPT = `for i = ARGV[1], ARGV[2] - 1 do redis.call('SET', string.format('key:%012d', i), ARGV[3]) end`;
/** Stays within eraft's limit on the work of one script. */
const KEYS_PER_FILL_SCRIPT = 10_000;
/** The size of a short first run, which estimates the operations per second. */
const PROBE_OPERATIONS = 20_000;
const WARMUP_PIPELINE = 4;

export interface RespServer {
  readonly workspace: Workspace;
  readonly programs: RedisPrograms;
  readonly port: string;
  readonly pids: readonly number[];
}

/**
 * Starts Redis with `appendfsync always`: it does one write and one fdatasync for all commands of an event-loop
 * iteration, before it replies to any of them. AOF rewriting, which by default starts whenever the file has doubled, is
 * disabled. This is the best case for Redis.
 */
export async function startRedis(workspace: Workspace, programs: RedisPrograms): Promise<RespServer> {
  const dir = join(workspace.dir, 'redis');
  mkdirSync(dir);
  const port = String((await choosePorts(0, 1))[0]);
  const settings = {
    bind: '127.0.0.1',
    port,
    dir,
    daemonize: 'no',
    save: '',
    appendonly: 'yes',
    appendfsync: 'always',
    'auto-aof-rewrite-percentage': '0',
  };
  const flags = Object.entries(settings).flatMap(([name, value]) => [`--${name}`, value]);
  const server = workspace.start(programs.server, flags);
  const respServer: RespServer = { workspace, programs, port, pids: [server.pid] };
  await server.waitUntil(async () => (await runRedisCli(respServer, ['PING'])) === 'PONG');
  const fsyncPolicy = await runRedisCli(respServer, ['CONFIG', 'GET', 'appendfsync']);
  if (!fsyncPolicy.endsWith('always'))
    throw new BenchError(`expected redis-server to use appendfsync always, but it reports: ${fsyncPolicy}`);
  return respServer;
}

/** Starts an eraft cluster, and targets the Redis listener of its leader. */
export async function startEraftResp(
  workspace: Workspace,
  programs: RedisPrograms,
  name: string,
  nodes: number,
): Promise<RespServer> {
  const cluster = await EraftCluster.start(workspace, { nodes, name, flags: ['--redis-listen', '127.0.0.1:0'] });
  const status = (await (await fetch(`http://${await cluster.leaderEndpoint()}/v1/status`)).json()) as ClusterStatus;
  const address = status.nodes.find(({ id }) => id === status.leader)?.redisAddress ?? '';
  return { workspace, programs, port: address.split(':')[1] ?? '', pids: cluster.pids };
}

export function toBenchSystem(
  name: SystemName,
  respServer: RespServer,
  logProgress: BenchContext['logProgress'],
): RedisBenchSystem {
  return {
    name,
    pids: respServer.pids,
    fill: async (keys) => {
      logProgress(`filling ${name} with ${keys} keys`);
      for (let from = 0; from < keys; from += KEYS_PER_FILL_SCRIPT)
        await runRedisCli(
          respServer,
          ['EVAL', FILL_SCRIPT, 0, from, Math.min(keys, from + KEYS_PER_FILL_SCRIPT), 'x'.repeat(VALUE_BYTES)].map(
            String,
          ),
        );
      const keyCount = await runRedisCli(respServer, ['DBSIZE']);
      if (Number(keyCount) !== keys) throw new BenchError(`filling ${name} failed: DBSIZE returned ${keyCount}`);
    },
    warmUp: async (workload, keys, operations) => {
      if (operations > 0)
        await runRedisBenchmark(respServer, { workload, keys, pipeline: WARMUP_PIPELINE }, operations);
    },
    load: (scenario, seconds) => runRedisLoad(respServer, scenario, seconds),
  };
}

/** Returns the output of redis-cli, or an empty string if it fails, for example because the server is not up yet. */
async function runRedisCli({ workspace, programs, port }: RespServer, command: readonly string[]): Promise<string> {
  const result = await workspace.run(programs.cli, ['-p', port, ...command]).catch(() => undefined);
  return result?.stdout.trim() ?? '';
}

async function runRedisLoad(respServer: RespServer, scenario: Scenario, seconds: number): Promise<LoadMetrics> {
  const probe = await runRedisBenchmark(respServer, scenario, PROBE_OPERATIONS * scenario.pipeline);
  return runRedisBenchmark(respServer, scenario, probe.opsPerSecond * seconds);
}

/** Runs redis-benchmark, which takes an operation count instead of a duration. */
async function runRedisBenchmark(
  { workspace, programs, port, pids }: RespServer,
  scenario: Scenario,
  operations: number,
): Promise<LoadMetrics> {
  const count = Math.max(CONNECTIONS * scenario.pipeline, Math.round(operations));
  const options = { p: port, t: scenario.workload === 'put' ? 'set' : 'get', c: CONNECTIONS, P: scenario.pipeline };
  const sizeOptions = { n: count, r: scenario.keys, d: VALUE_BYTES };
  const args = Object.entries({ ...options, ...sizeOptions }).flatMap(([name, value]) => [`-${name}`, String(value)]);
  const serverCpu = CpuMeter.of(pids);
  const result = await workspace.run(programs.benchmark, [...args, '--csv']).finally(() => serverCpu.stop());
  const serverMicros = serverCpu.microsBetween(result.startedMs, result.endedMs);
  return { ...parseRedisBenchmark(result.stdout), cpuMicrosPerOp: (serverMicros + result.cpuMicros) / count };
}
