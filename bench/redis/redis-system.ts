// The systems that redis-benchmark drives: a Redis server that syncs before it replies, and eraft's Redis listener.
import { mkdirSync } from 'node:fs';
import { join } from 'node:path';
import { choosePorts } from '../../ts/cli/cluster/ports.js';
import type { ClusterStatus } from '../../ts/proto/status.js';
import type { BenchContext } from '../lib/command.js';
import { EraftCluster } from '../lib/eraft-cluster.js';
import type { LoadFigures } from '../lib/eraft-load.js';
import { BenchError } from '../lib/errors.js';
import { CpuMeter } from '../lib/processes.js';
import type { Workplace } from '../lib/workplace.js';
import type { RedisPrograms } from './redis-programs.js';
import { parseRedisBenchmark } from './redis-tool.js';
import {
  CONNECTIONS,
  type RedisBenchSystem,
  type Row,
  type SystemName,
  VALUE_BYTES,
  WARMUP_SECONDS,
} from './systems.js';

/** Writes keys in the format of redis-benchmark: `key:` followed by twelve digits. */
const FILL = `for i = ARGV[1], ARGV[2] - 1 do redis.call('SET', string.format('key:%012d', i), ARGV[3]) end`;
/** Stays within eraft's limit on the work of one script. */
const FILL_KEYS = 10_000;
/** The size of a short first run, which estimates the operations per second. */
const PROBE_OPERATIONS = 20_000;

interface Running {
  readonly place: Workplace;
  readonly programs: RedisPrograms;
  readonly port: string;
  readonly pids: readonly number[];
}

/**
 * Starts Redis with `appendfsync always`: it does one write and one fdatasync for all commands of an event-loop
 * iteration, before it replies to any of them. AOF rewriting, which by default starts whenever the file has doubled, is
 * disabled. This is the best case for Redis.
 */
export async function startRedis({ place, note }: BenchContext, programs: RedisPrograms): Promise<RedisBenchSystem> {
  const dir = join(place.folder, 'redis');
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
  const server = place.start(programs.server, flags);
  const running: Running = { place, programs, port, pids: [server.pid] };
  await server.ready(async () => (await askCli(running, ['PING'])) === 'PONG');
  const kept = await askCli(running, ['CONFIG', 'GET', 'appendfsync']);
  if (!kept.endsWith('always')) throw new BenchError(`expected redis-server to use appendfsync always, but it reports: ${kept}`);
  return systemOf('redis', running, note);
}

/** Starts an eraft cluster, and targets the Redis listener of its leader. */
export async function startRedisDoor(
  { place, note }: BenchContext,
  programs: RedisPrograms,
  name: SystemName,
  replicas: number,
): Promise<RedisBenchSystem> {
  const cluster = await EraftCluster.start(place, { replicas, name, flags: ['--redis-listen', '127.0.0.1:0'] });
  const status = (await (await fetch(`http://${await cluster.leader()}/v1/status`)).json()) as ClusterStatus;
  const address = status.nodes.find(({ id }) => id === status.leader)?.redisAddress ?? '';
  return systemOf(name, { place, programs, port: address.split(':')[1] ?? '', pids: cluster.pids }, note);
}

function systemOf(name: SystemName, running: Running, note: BenchContext['note']): RedisBenchSystem {
  return {
    name,
    pids: running.pids,
    fill: async (keys) => {
      note(`filling ${name} with ${keys} keys`);
      for (let from = 0; from < keys; from += FILL_KEYS)
        await askCli(
          running,
          ['EVAL', FILL, 0, from, Math.min(keys, from + FILL_KEYS), 'x'.repeat(VALUE_BYTES)].map(String),
        );
      const held = await askCli(running, ['DBSIZE']);
      if (Number(held) !== keys) throw new BenchError(`filling ${name} failed: DBSIZE returned ${held}`);
    },
    load: (row, seconds) => loadRedis(running, row, seconds),
  };
}

/** Returns the output of redis-cli, or an empty string if it fails, for example because the server is not up yet. */
async function askCli({ place, programs, port }: Running, command: readonly string[]): Promise<string> {
  const ran = await place.run(programs.cli, ['-p', port, ...command]).catch(() => undefined);
  return ran?.stdout.trim() ?? '';
}

async function loadRedis(running: Running, row: Row, seconds: number): Promise<LoadFigures> {
  const probe = await runTool(running, row, PROBE_OPERATIONS * row.pipeline);
  await runTool(running, row, probe.opsPerSecond * WARMUP_SECONDS);
  return runTool(running, row, probe.opsPerSecond * seconds);
}

/** Runs redis-benchmark, which takes an operation count instead of a duration. */
async function runTool({ place, programs, port, pids }: Running, row: Row, operations: number): Promise<LoadFigures> {
  const count = Math.max(CONNECTIONS * row.pipeline, Math.round(operations));
  const options = { p: port, t: row.work === 'put' ? 'set' : 'get', c: CONNECTIONS, P: row.pipeline };
  const more = { n: count, r: row.keys, d: VALUE_BYTES };
  const args = Object.entries({ ...options, ...more }).flatMap(([name, value]) => [`-${name}`, String(value)]);
  const servers = CpuMeter.of(pids);
  const ran = await place.run(programs.benchmark, [...args, '--csv']).finally(() => servers.stop());
  const serverMicros = servers.between(ran.startedMs, ran.endedMs);
  return { ...parseRedisBenchmark(ran.stdout), cpuMicrosPerOp: (serverMicros + ran.cpuMicros) / count };
}
