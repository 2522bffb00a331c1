import { Queue, Worker } from 'bullmq';
import { Redis } from 'ioredis';
import { startWorker } from '../lib/worker.js';
import { type Context, defineScenario, type Measure, RATE } from '../runner/scenario.js';
import { measureCpu, type Outcome } from '../systems/driver.js';
import { type RedisServer, startCompetitor, startEraftAsRedis } from '../systems/redis-servers.js';

const JOB_DATA = { text: 'x'.repeat(100) };

export async function connectQueue(port: number, concurrency: number) {
  const connection = new Redis(port, '127.0.0.1', { maxRetriesPerRequest: null });
  const queue = new Queue('bench', { connection, defaultJobOptions: { removeOnComplete: 1_000 } });
  const worker = new Worker('bench', async () => undefined, { connection, concurrency });
  await Promise.all([queue.waitUntilReady(), worker.waitUntilReady()]);
  return {
    /** Adds jobs one by one, and resolves when all of them are completed. */
    async run(jobs: number): Promise<Outcome> {
      let [added, completed] = [0, 0];
      const startedMs = performance.now();
      const allCompleted = new Promise<void>((resolve, reject) =>
        worker.on('completed', () => ++completed === jobs && resolve()).on('error', reject),
      );
      const produce = async (): Promise<void> => {
        while (added++ < jobs) await queue.add('job', JOB_DATA);
      };
      await Promise.all([allCompleted, ...Array.from({ length: concurrency }, produce)]);
      worker.removeAllListeners('completed').removeAllListeners('error');
      return { operations: jobs, figures: { [RATE]: (1_000 * jobs) / (performance.now() - startedMs) } };
    },
  };
}

async function prepare(context: Context<'jobs'>, { port, roles }: RedisServer): Promise<Measure<null>> {
  const { jobs } = context.options;
  const application = await startWorker(context.workspace, import.meta.url, connectQueue, port, 100);
  await application.run(jobs);
  return () => measureCpu({ ...roles, client: [application.pid] }, () => application.run(jobs));
}

export default defineScenario({
  summary: 'BullMQ jobs on one node and on three, and on Redis and Valkey with appendfsync always',
  rounds: 3,
  options: { jobs: { description: 'jobs in the warm-up and in each measurement', default: '10000', smoke: '100' } },
  cases: { '100 producers and workers': null },
  systems: {
    '1 node': async (context) => prepare(context, await startEraftAsRedis(context, 1)),
    '3 nodes': async (context) => prepare(context, await startEraftAsRedis(context, 3)),
  },
  competitors: {
    Redis: async (context) => prepare(context, await startCompetitor(context, 'Redis')),
    Valkey: async (context) => prepare(context, await startCompetitor(context, 'Valkey')),
  },
});
