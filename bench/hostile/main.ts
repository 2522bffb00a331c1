// npm run bench:hostile: measures how 64 abusive clients affect a well-behaved client.
import { readFileSync } from 'node:fs';
import { fileURLToPath } from 'node:url';
import type { Command } from 'commander';
import { Histogram } from '../../ts/cli/bench/histogram.js';
import { Client } from '../../ts/client/client.js';
import {
  type BenchContext,
  type PlaceOptions,
  placedCommand,
  runBench,
  startedAs,
  wholeNumber,
} from '../lib/command.js';
import { EraftCluster } from '../lib/eraft-cluster.js';
import { figure, table, writeJson } from '../lib/report.js';
import { KINDS, LARGE_KEY, RANGE_PREFIX, SMALL_KEYS, SMALL_PREFIX, TARGET_KEY } from './keys.js';

const WORST = fileURLToPath(new URL('./worst.js', import.meta.url));
const MIB = 1024 * 1024;
const VALUE_BYTES = 100;
/** The number of closed-loop callers of the well-behaved client. */
const CALLERS = 8;
/** The initial size of the value that the `appends` attack extends. */
const TARGET_BYTES = 900_000;
const RANGE_KEYS = 20_000;

/**
 * The memory limit per node that docs/operations.md promises under load. `SLOWDOWN_MAX` limits the growth of the p99
 * latency.
 */
const MEMORY_MIB_MAX = 600;
const SLOWER_MAX = 20;

interface HostileOptions extends PlaceOptions {
  readonly seconds: number;
  readonly clients: number;
  readonly only?: readonly string[];
}

export interface Measured {
  readonly perSecond: number;
  readonly p50Ms: number;
  readonly p99Ms: number;
  readonly maxMs: number;
  readonly errors: number;
}

export interface Hostile {
  readonly undisturbed: Measured;
  readonly disturbed: Measured;
  /** The peak resident memory of each node that is still running. */
  readonly memoryMib: readonly number[];
  readonly leadersLost: number;
}

function hostileCommand(): Command {
  const about = 'measure how abusive clients affect a well-behaved client of a three-node cluster';
  return placedCommand('hostile', about, KINDS)
    .option('--seconds <number>', 'duration of each of the two measurements', wholeNumber(1, 3_600), 20)
    .option('--clients <number>', 'number of abusive clients', wholeNumber(1, 1_024), 64);
}

async function fill(client: Client): Promise<void> {
  const value = 'v'.repeat(VALUE_BYTES);
  const keys = [
    ...Array.from({ length: SMALL_KEYS }, (_, i) => `${SMALL_PREFIX}${i}`),
    ...Array.from({ length: RANGE_KEYS }, (_, i) => `${RANGE_PREFIX}${i}`),
  ];
  await Promise.all(keys.map((key) => client.put(key, value)));
  await client.put(LARGE_KEY, new Uint8Array(MIB));
  await client.put(TARGET_KEY, new Uint8Array(TARGET_BYTES));
}

/** Runs small gets in a closed loop for `seconds`. */
async function measure(client: Client, seconds: number): Promise<Measured> {
  const latencies = new Histogram();
  const end = performance.now() + seconds * 1_000;
  let errors = 0;
  const call = async (caller: number): Promise<void> => {
    for (let n = caller; performance.now() < end; n += CALLERS) {
      const started = performance.now();
      await client.get(`${SMALL_PREFIX}${n % SMALL_KEYS}`).catch(() => {
        errors += 1;
      });
      latencies.record(Math.round((performance.now() - started) * 1e6));
    }
  };
  await Promise.all(Array.from({ length: CALLERS }, (_, caller) => call(caller)));
  const ms = (percent: number): number => latencies.percentile(percent) / 1e6;
  return { perSecond: latencies.count / seconds, p50Ms: ms(50), p99Ms: ms(99), maxMs: latencies.max / 1e6, errors };
}

/** Returns the peak resident memory of a process. */
function peakMibOf(pid: number): number {
  return Number(/^VmHWM:\s+(\d+) kB/m.exec(readFileSync(`/proc/${pid}/status`, 'latin1'))?.[1]) / 1024;
}

async function termOf(cluster: EraftCluster): Promise<number> {
  return Math.max(...(await cluster.facts()).map(({ term }) => term ?? 0));
}

async function hostile(
  { seconds, clients, only = KINDS }: HostileOptions,
  { place, note }: BenchContext,
): Promise<Hostile> {
  const cluster = await EraftCluster.start(place, { replicas: 3 });
  const client = await Client.connect(cluster.endpoints, { timeoutMs: 10_000 });
  try {
    await fill(client);
    await measure(client, 1);
    note(`baseline: small gets for ${seconds} s`);
    const undisturbed = await measure(client, seconds);
    const term = await termOf(cluster);
    note(`under attack: small gets with ${clients} abusive clients`);
    const worst = place.start(process.execPath, [WORST, String(clients), only.join(), ...cluster.endpoints]);
    await measure(client, 1);
    const disturbed = await measure(client, seconds);
    if (!worst.running) throw worst.failure('exited during the measurement');
    const memoryMib = cluster.pids.map(peakMibOf);
    await worst.stop();
    return { undisturbed, disturbed, memoryMib, leadersLost: (await termOf(cluster)) - term };
  } finally {
    await client.close({ timeoutMs: 1_000 });
    await cluster.stop();
  }
}

/** Returns one table row per goal: its name, the measured value, the limit, and 'met' or 'missed'. */
export function verdictOf({ undisturbed, disturbed, memoryMib, leadersLost }: Hostile): readonly (readonly string[])[] {
  const slower = disturbed.p99Ms / undisturbed.p99Ms;
  const memory = Math.max(...memoryMib);
  const goal = (name: string, value: string, most: string, met: boolean) => [name, value, most, met ? 'met' : 'missed'];
  return [
    goal('p99 slowdown of small gets', `${figure(slower)}×`, `${SLOWER_MAX}×`, slower <= SLOWER_MAX),
    goal('peak memory per node, MiB', figure(memory), figure(MEMORY_MIB_MAX), memory <= MEMORY_MIB_MAX),
    goal('nodes that exited', String(3 - memoryMib.length), '0', memoryMib.length === 3),
    goal('elections', String(leadersLost), '0', leadersLost === 0),
  ];
}

async function run(options: HostileOptions, context: BenchContext): Promise<number> {
  const found = await hostile(options, context);
  const row = (name: string, m: Measured): string[] => {
    const numbers = [m.perSecond, m.p50Ms, m.p99Ms, m.maxMs].map(figure);
    return [name, ...numbers, String(m.errors)];
  };
  const rows = [row('baseline', found.undisturbed), row('under attack', found.disturbed)];
  process.stdout.write(table(['small gets', 'gets/s', 'p50 ms', 'p99 ms', 'max ms', 'errors'], rows));
  const verdict = verdictOf(found);
  process.stdout.write(`\n${table(['goal', 'measured', 'limit', ''], verdict)}`);
  writeJson(options.json, { ...context.report, ...found, rows: verdict });
  return verdict.every((goal) => goal.at(-1) === 'met') ? 0 : 1;
}

export function main(argv: readonly string[]): Promise<number> {
  return runBench<HostileOptions>(hostileCommand(), argv, run);
}

await startedAs(import.meta.url, main);
