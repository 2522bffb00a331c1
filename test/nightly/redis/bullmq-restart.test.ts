// BullMQ exactly as docs/how-to/develop/job-queues.md configures it, through a clean restart of all nodes. It lacks the
// `close` hook of redis-clients.md, so the timeout of a closed connection can destroy the next one, 30 s later.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setTimeout as delay } from 'node:timers/promises';
import { Queue, Worker } from 'bullmq';
import { eventually } from '../../support/eventually.js';
import { freePort } from '../../support/ports.js';
import { EXECUTABLE, ProcessCluster } from '../../support/process-cluster.js';
import { HOST } from '../../support/redis.js';

const TIMEOUTS = { socketTimeout: 30_000, sentinelCommandTimeout: 1000, maxRetriesPerRequest: null };

test('BullMQ loses no job in a rolling restart', { timeout: 300_000 }, async (t) => {
  const ports = [await freePort(), await freePort(), await freePort()];
  const cluster = await ProcessCluster.start({ flagsOf: (id) => ['--redis-listen', `${HOST}:${ports[id - 1]}`] });
  await cluster.waitForMembership();
  const connection = { name: 'mymaster', sentinels: ports.map((port) => ({ host: HOST, port })), ...TIMEOUTS };
  const [done, errors] = [new Set<number>(), new Set<string>()];
  const onError = ({ message }: Error) => errors.add(message);
  const worker = new Worker('jobs', async ({ data }) => void done.add(data), { connection, concurrency: 50 }).on(
    'error',
    onError,
  );
  const queue = new Queue('jobs', { connection }).on('error', onError);
  t.after(() => Promise.all([worker.close(/* force */ true), queue.close()]).finally(() => cluster.stop()));
  let [addedCount, isProducing] = [0, true];
  const produce = async (): Promise<void> => {
    for (; isProducing; await delay(50)) await queue.add('job', ++addedCount, { jobId: `job-${addedCount}` });
  };
  const producing = produce();
  await eventually(() => assert.ok(done.size > 0));
  for (const id of cluster.ids) {
    await cluster.restartWithVersion(id, EXECUTABLE);
    await eventually(async () => assert.ok((await fetch(`http://${cluster.endpoints[id - 1]}/ready`)).ok));
  }
  await delay(TIMEOUTS.socketTimeout + 5_000);
  isProducing = false;
  await producing;
  while ((await queue.getJobCountByTypes('wait', 'active')) > 0) await delay(100);
  t.diagnostic(`${addedCount} jobs; errors: ${[...errors].join('; ')}`);
  assert.deepEqual([done.size, await queue.getCompletedCount()], [addedCount, addedCount]);
});
