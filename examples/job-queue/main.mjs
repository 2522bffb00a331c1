// A job queue. Jobs are taken in order, each by one worker. The job of a worker that dies goes to another one.
//
//   node main.mjs work            in as many terminals as you like
//   node main.mjs add 2000 500    two jobs, which take so many milliseconds
import { setTimeout as sleep } from 'node:timers/promises';
import { Client } from 'eraft/client';

const client = await Client.connect(process.env.ERAFT_ENDPOINTS ?? '127.0.0.1:2460');
const kv = client.as('utf8', 'utf8');

async function add(job) {
  const { value: number } = await kv.increment('job-count');
  await kv.put(`jobs/${String(number).padStart(12, '0')}`, job);
  console.log(`added ${number}`);
}

async function work() {
  // First the jobs that wait, then each new one; and each whose lock is gone, as its worker may have died.
  for await (const { type, key } of kv.watch({ prefix: 'jobs/', initial: true })) {
    if (type === 'put' && !key.endsWith('/lock')) await attempt(key);
    if (type === 'delete' && key.endsWith('/lock')) await attempt(key.slice(0, -'/lock'.length));
  }
}

async function attempt(key) {
  for (;;) {
    try {
      return (await kv.has(key)) && (await take(key));
    } catch (error) {
      if (error.code === 'ERAFT_LOCK_TAKEN') return; // another worker has it
      console.error(`${key}: ${error.message}`);
      await sleep(1_000);
    }
  }
}

async function take(key) {
  const held = await kv.lock(`${key}/lock`, { ttlMs: 3_000, wait: false });
  try {
    const job = await kv.get(key);
    if (job === undefined) return; // done meanwhile
    console.log(`begun ${key}`);
    await sleep(Number(job), undefined, { signal: held.lost }); // your work. It may be begun twice
    // It is finished once: only by whoever still holds the lock.
    const { ok } = await kv.transact([{ delete: key }], { when: [{ key: `${key}/lock`, revision: held.token }] });
    if (ok) console.log(`done ${key}`);
  } finally {
    await held.release();
  }
}

const [what, ...jobs] = process.argv.slice(2);
if (what === 'add') for (const job of jobs) await add(job);
else await work();
