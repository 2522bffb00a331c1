// The JavaScript libraries of outages.test.ts. Usage: clients.js bullmq|bull|ioredis|nodeRedis
import { setTimeout as delay } from 'node:timers/promises';
import { Redis } from 'ioredis';

const PAUSE_MS = 250;
const sentinels = (process.env.REDIS_PORTS ?? '').split(',').map((port) => ({ host: '127.0.0.1', port: Number(port) }));
const connection = {
  name: 'mymaster',
  sentinels,
  socketTimeout: 30_000,
  sentinelCommandTimeout: 1000,
  maxRetriesPerRequest: null,
};
/** Only shortens the test's wait for a job whose worker has lost it. */
const RECOVERY = { stalledInterval: 2_000, lockDuration: 15_000, maxStalledCount: 100 };

const print = (line: string): void => void process.stdout.write(`${line}\n`);
const onJob = async ({ data }: { data: { job: number } }) => print(`done ${data.job}`);
const onError = (error: unknown): void =>
  print(`${/\(ERAFT_|TRYAGAIN/.test(String(error)) ? 'refused' : 'error'} ${error}`);

async function consume(pop: () => Promise<string | undefined>): Promise<never> {
  for (;;) {
    const job = await pop();
    if (job !== undefined) print(`done ${job}`);
  }
}

/** Each function starts a consumer, and returns the function that adds a job. */
const LIBRARIES: Record<string, () => Promise<(job: number) => Promise<unknown>>> = {
  async bullmq() {
    const { Queue, Worker } = await import('bullmq');
    new Worker('bullmq', onJob, { connection, ...RECOVERY }).on('error', onError);
    const queue = new Queue('bullmq', { connection }).on('error', onError);
    return (job) => queue.add('job', { job }, { jobId: `job-${job}` });
  },
  async bull() {
    const { default: Bull } = await import('bull');
    const queue = new Bull('bull', { redis: connection, settings: RECOVERY }).on('error', onError);
    void queue.process(onJob);
    return (job) => queue.add({ job }, { jobId: `job-${job}` });
  },
  async ioredis() {
    const open = () => {
      const redis = new Redis(connection).on('error', onError);
      // ioredis 5 would let the timeout of a closed connection destroy the next one.
      return redis.on('close', () => {
        clearTimeout(Reflect.get(redis, 'socketTimeoutTimer'));
        Reflect.set(redis, 'socketTimeoutTimer', undefined);
      });
    };
    const [producer, consumer] = [open(), open()];
    void consume(async () => (await consumer.brpop('ioredis', 5))?.[1]);
    return (job) => producer.lpush('ioredis', job);
  },
  async nodeRedis() {
    const { createSentinel } = await import('redis');
    const sentinelClientOptions = { pingInterval: 1000, socket: { socketTimeout: 2000 } };
    const nodeClientOptions = { pingInterval: 1000, socket: { socketTimeout: 30_000 } };
    const options = { name: 'mymaster', sentinelRootNodes: sentinels, sentinelClientOptions, nodeClientOptions };
    const open = () => createSentinel(options).on('error', onError).connect();
    const [producer, consumer] = [await open(), await open()];
    void consume(async () => (await consumer.brPop('node-redis', 5))?.element);
    return (job) => producer.lPush('node-redis', String(job));
  },
};

const add = await LIBRARIES[process.argv[2] ?? '']?.();
for (let job = 1; add !== undefined; job++) {
  await add(job).then(() => print(`added ${job}`), onError);
  await delay(PAUSE_MS);
}
