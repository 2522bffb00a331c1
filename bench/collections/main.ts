// npm run bench:collections: measures BullMQ and the commands of Redis collections, beside a Redis server that syncs
// every write. Every result is the median ratio of two rates that were measured in the same round.
import { Redis } from 'ioredis';
import {
  type BenchContext,
  baseCommand,
  type CommonOptions,
  integerParser,
  progressLine,
  runBench,
  runIfMain,
  selectNames,
} from '../lib/command.js';
import { renderMachine } from '../lib/machine.js';
import { waitUntilIdle } from '../lib/processes.js';
import { formatNumber, writeJson } from '../lib/report.js';
import { measureInterleaved, median } from '../lib/rounds.js';
import { findRedis } from '../redis/redis-programs.js';
import { startEraftResp, startRedis } from '../redis/redis-system.js';
import { type Goal, type GoalResult, goal, renderGoalResults } from '../shards/goals.js';
import { fillSortedSet, RANDOM, runJobs, runPipelined, type System } from './workloads.js';

interface Options extends Omit<CommonOptions, 'seconds'> {
  readonly jobs: number;
  readonly commands: number;
  readonly members: number;
  readonly large: number;
}

/** One side of a comparison. */
interface Side {
  readonly name: string;
  run(): Promise<number>;
}

interface Bench {
  readonly options: Options;
  readonly redis: System;
  startEraft(name: string, nodes: number): Promise<System>;
  compare(target: Goal, ours: Side, reference: Side): Promise<void>;
}

const SMALL_SET_MEMBERS = 1_000;
const jobsOn = (system: System, count: number): Side => ({ name: system.name, run: () => runJobs(system, count) });

const CASES = {
  async bullmq({ options: { jobs }, redis, startEraft, compare }: Bench) {
    const [one, three] = [await startEraft('one-node', 1), await startEraft('three-nodes', 3)];
    await compare(goal('bullmq', 'jobs/s, one node / Redis', '×', 0.5, 1), jobsOn(one, jobs), jobsOn(redis, jobs));
    await compare(
      goal('bullmq', 'jobs/s, three nodes / Redis', '×', 0.25, 0.5),
      jobsOn(three, jobs),
      jobsOn(redis, jobs),
    );
  },

  async pipelined({ options: { members, commands }, redis, startEraft, compare }: Bench) {
    const eraft = await startEraft('pipelined', 1);
    const argsByName = { HSET: `hash ${RANDOM} ${RANDOM}`, LPUSH: `list ${RANDOM}`, ZADD: `zset ${RANDOM} ${RANDOM}` };
    for (const [name, args] of Object.entries(argsByName)) {
      const on = (system: System): Side => ({
        name: system.name,
        run: () => runPipelined(system, `${name} ${args}`, members, commands),
      });
      await compare(goal('pipelined', `${name}, one node / Redis`, '×', 0.4, 0.8), on(eraft), on(redis));
    }
  },

  async large({ options: { large, commands }, startEraft, compare }: Bench) {
    const eraft = await startEraft('large', 1);
    for (const size of [SMALL_SET_MEMBERS, large]) await fillSortedSet(eraft, `set${size}`, size);
    for (const [name, args] of Object.entries({ ZADD: `${RANDOM} ${RANDOM}`, ZRANK: RANDOM })) {
      const on = (size: number): Side => ({
        name: `${formatNumber(size)} members`,
        run: () => runPipelined(eraft, `${name} set${size} ${args}`, size, commands),
      });
      await compare(goal('large', `${name}, large set / small set`, '×', 0.3, 0.6), on(large), on(SMALL_SET_MEMBERS));
    }
  },

  // The rate at the start is that of a new node, so that the two can be measured in the same rounds.
  async aged({ options: { large, jobs }, startEraft, compare }: Bench) {
    const aged = await startEraft('aged', 1);
    await runJobs(aged, large);
    const target = goal('aged', `jobs/s, after ${formatNumber(large)} jobs / at the start`, '×', 0.9, 1);
    await compare(target, jobsOn(aged, jobs), jobsOn(await startEraft('new', 1), jobs));
  },
};
const CASE_NAMES = Object.keys(CASES) as (keyof typeof CASES)[];

async function measureRatio(
  target: Goal,
  sides: readonly Side[],
  pids: readonly number[],
  rounds: number,
  { logProgress }: BenchContext,
): Promise<GoalResult> {
  for (const side of sides) await side.run(); // the warm-up
  const measurables = sides.map(({ name, run }) => ({
    name,
    measure: async () => ({ rate: await waitUntilIdle(pids).then(run) }),
  }));
  const measured = await measureInterleaved(measurables, rounds, (name, round, { rate }) =>
    logProgress(progressLine(target.label, name, round, rounds, rate)),
  );
  const [ours = [], reference = []] = sides.map(({ name }) => measured[name]?.rounds.map(({ rate }) => rate));
  return {
    ...target,
    value: median(ours.map((rate, round) => rate / (reference[round] ?? Number.NaN))),
    details: `${formatNumber(median(ours))}/s and ${formatNumber(median(reference))}/s`,
  };
}

async function bench(options: Options, context: BenchContext): Promise<undefined> {
  const { workspace, logProgress, report } = context;
  const programs = await findRedis(workspace, logProgress);
  const [systems, rows]: [System[], GoalResult[]] = [[], []];
  const connect = (name: string, server: Omit<System, 'name' | 'redis'>): System => {
    const system = {
      ...server,
      name,
      redis: new Redis(Number(server.port), '127.0.0.1', { maxRetriesPerRequest: null }),
    };
    systems.push(system);
    return system;
  };
  const cases: Bench = {
    options,
    redis: connect('redis', await startRedis(workspace, programs)),
    startEraft: async (name, nodes) => connect(name, await startEraftResp(workspace, programs, name, nodes)),
    async compare(target, ...sides) {
      const pids = systems.flatMap((system) => system.pids);
      rows.push(await measureRatio(target, sides, pids, options.rounds, context));
    },
  };
  try {
    for (const name of selectNames(CASE_NAMES, options.only)) await CASES[name](cases);
  } finally {
    for (const { redis } of systems) redis.disconnect();
  }
  process.stdout.write(`\nRedis ${programs.version}\n${renderMachine(report.machine)}\n${renderGoalResults(rows)}`);
  writeJson(options.json, { ...report, versions: { ...report.versions, redis: programs.version }, rows });
}

export function main(argv: readonly string[]): Promise<number> {
  const command = baseCommand(
    'collections',
    'compare BullMQ and Redis collections with Redis using appendfsync always',
    CASE_NAMES,
  )
    .option('--rounds <number>', 'measurements per system; the median is reported', integerParser(1, 99), 5)
    .option('--jobs <number>', 'jobs in each measurement', integerParser(1), 10_000)
    .option('--commands <number>', 'commands in each measurement', integerParser(1_000), 200_000)
    .option(
      '--members <number>',
      'size of the hash and the sorted set in the pipelined case',
      integerParser(1),
      100_000,
    )
    .option(
      '--large <number>',
      'members in the large case, and earlier jobs in the aged case',
      integerParser(SMALL_SET_MEMBERS + 1),
      1_000_000,
    );
  return runBench(command, argv, bench);
}

await runIfMain(import.meta.url, main);
