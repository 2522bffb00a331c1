// Runs a task every second in exactly one of several processes. If that process dies, another one takes over.
//
//   node main.mjs alice    # run with other names in other terminals
//   eraft get cron/leader
import { setTimeout as sleep } from 'node:timers/promises';
import { Client } from 'eraft/client';

const INTERVAL_MS = 1_000;
const name = process.argv[2] ?? `pid ${process.pid}`;

const client = await Client.connect(process.env.ERAFT_ENDPOINTS ?? '127.0.0.1:2460');
const kv = client.namespace('cron/').as('utf8', 'utf8');

async function runAsLeader({ token, lost }) {
  console.log(`${name} leads with token ${token}`);
  for (;;) {
    await sleep(INTERVAL_MS - (Date.now() % INTERVAL_MS), undefined, { signal: lost });
    // A process that is suspended here may lose the lock without noticing. The fencing token in `when` then rejects its
    // write.
    const { ok } = await kv.transact([{ increment: 'runs', by: 1 }], { when: [{ key: 'leader', revision: token }] });
    if (ok) console.log(`${name} has run the task`);
  }
}

for (;;) {
  const lock = await kv.lock('leader', { value: name, ttlMs: 3_000 });
  await runAsLeader(lock).catch((error) => console.log(`${name} leads no more: ${(error.cause ?? error).message}`));
  await lock.release();
}
