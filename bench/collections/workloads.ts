// The workloads of `bench:collections`. Each returns its operations per second.
import { Queue, Worker } from 'bullmq';
import type { Redis } from 'ioredis';
import type { RespServer } from '../redis/redis-system.js';
import { parseRedisBenchmark } from '../redis/redis-tool.js';
import { CONNECTIONS } from '../redis/systems.js';

export interface System extends RespServer {
  readonly name: string;
  readonly redis: Redis;
}

const PIPELINE = 16;
const PRODUCERS = 100;
const WORKER_CONCURRENCY = 100;
const JOB_DATA = { text: 'x'.repeat(100) };
const COMPLETED_JOBS_KEPT = 1_000;
const MEMBERS_PER_FILL = 1_000;

/** redis-benchmark replaces this text with a random number of twelve digits. */
export const RANDOM = '__rand_int__';

/** Adds `count` jobs one by one, while a worker completes them. */
export async function runJobs({ redis: connection }: System, count: number): Promise<number> {
  const queue = new Queue('bench', { connection, defaultJobOptions: { removeOnComplete: COMPLETED_JOBS_KEPT } });
  const worker = new Worker('bench', async () => undefined, { connection, concurrency: WORKER_CONCURRENCY });
  try {
    await Promise.all([queue.waitUntilReady(), worker.waitUntilReady()]);
    let [added, completed] = [0, 0];
    const startedAt = performance.now();
    const allCompleted = new Promise<void>((resolve, reject) =>
      worker.on('completed', () => ++completed === count && resolve()).on('error', reject),
    );
    const produce = async (): Promise<void> => {
      while (added++ < count) await queue.add('job', JOB_DATA);
    };
    await Promise.all([allCompleted, ...Array.from({ length: PRODUCERS }, produce)]);
    return (1_000 * count) / (performance.now() - startedAt);
  } finally {
    await Promise.all([worker.close(), queue.close()]);
  }
}

/** Sends a command `count` times in pipelines. Each `RANDOM` in it is below `range`. */
export async function runPipelined(
  { workspace, programs, port }: System,
  command: string,
  range: number,
  count: number,
): Promise<number> {
  const args = `-p ${port} -c ${CONNECTIONS} -P ${PIPELINE} -r ${range} -n ${count} --csv ${command}`.split(' ');
  return parseRedisBenchmark((await workspace.run(programs.benchmark, args)).stdout).opsPerSecond;
}

/** Creates a sorted set whose members are the values of `RANDOM` below `size`. */
export async function fillSortedSet({ redis }: System, key: string, size: number): Promise<void> {
  for (let first = 0; first < size; first += MEMBERS_PER_FILL) {
    const numbers = Array.from({ length: Math.min(MEMBERS_PER_FILL, size - first) }, (_, i) => first + i);
    await redis.zadd(key, ...numbers.flatMap((number) => [number, String(number).padStart(12, '0')]));
  }
}
