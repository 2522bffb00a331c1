// Runs real workers of Celery and RQ, with python_queues.py.
//
// Needs: eraft-python
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { TEST_TIMEOUT_MS } from '../../support/directories.js';
import { HOST, redisTest } from '../../support/redis.js';
import { ROOT } from '../../support/sources.js';

async function runJobs(library: string, port: number): Promise<unknown> {
  const args = [join(ROOT, 'test/integration/redis/python_queues.py'), library, `redis://${HOST}:${port}`];
  return JSON.parse((await promisify(execFile)('eraft-python', args, { timeout: TEST_TIMEOUT_MS })).stdout);
}

redisTest('Celery runs a chord, with its broker and its results in databases 1 and 2', async ({ port, redis }) => {
  // The sum of the squares of 0 to 9.
  assert.equal(await runJobs('celery', port), 285);
  assert.equal(await redis.dbsize(), 0);
});

redisTest('RQ runs dependent jobs and records a failure, with its keys in two shards', async ({ port, store }) => {
  await store.cluster.split('rq:q');
  // The results of a job and of one that depends on it, and whether a third job is registered as failed.
  assert.deepEqual(await runJobs('rq', port), [42, 3, true]);
});
