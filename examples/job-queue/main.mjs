// A job queue. Jobs are claimed in order, each by one worker. If a worker dies, another worker claims its job.
//
//   node main.mjs work            # run in as many terminals as you like
//   node main.mjs add 2000 500    # adds two jobs, which take 2000 ms and 500 ms
import { setTimeout as sleep } from 'node:timers/promises';
import { Client } from 'eraft/client';

const client = await Client.connect(process.env.ERAFT_ENDPOINTS ?? '127.0.0.1:2460');
const kv = client.namespace('jobs/').as('tuple', 'utf8'); // a job is at [number], and its lock at [number, 'lock']

async function add(job) {
  const { value: number } = await client.increment('job-count');
  await kv.put([number], job);
  console.log(`added ${number}`);
}

async function work() {
  // Try the existing jobs, then each new job. Also retry a job when its lock is deleted, because its worker may have
  // died.
  for await (const { type, key } of kv.watch({ initial: true })) {
    if (type === 'put' && key.length === 1) await tryJob(key);
    if (type === 'delete' && key[1] === 'lock') await tryJob([key[0]]);
  }
}

async function tryJob(key) {
  for (;;) {
    try {
      return (await kv.has(key)) && (await claimAndRun(key));
    } catch (error) {
      if (error.code === 'ERAFT_LOCK_TAKEN') return; // another worker holds the lock
      console.error(`${key}: ${error.message}`);
      await sleep(1_000);
    }
  }
}

async function claimAndRun(key) {
  const lock = await kv.lock([...key, 'lock'], { ttlMs: 3_000, wait: false });
  try {
    const job = await kv.get(key);
    if (job === undefined) return; // another worker has finished the job
    console.log(`begun ${key}`);
    // Do the real work here. A job may be started more than once.
    await sleep(Number(job), undefined, { signal: lock.lost });
    // A job is completed only once: the delete succeeds only if this worker still holds the lock.
    const { ok } = await kv.transact([{ delete: key }], { when: [{ key: [...key, 'lock'], revision: lock.token }] });
    if (ok) console.log(`done ${key}`);
  } finally {
    await lock.release();
  }
}

const [command, ...jobs] = process.argv.slice(2);
if (command === 'add') for (const job of jobs) await add(job);
else await work();
