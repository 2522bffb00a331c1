// A task that runs every second, in one of several processes. When that one dies, the next goes on.
//
//   node main.mjs alice    and with other names in other terminals
//   eraft get cron/leader
import { setTimeout as sleep } from 'node:timers/promises';
import { Client } from 'eraft/client';

const EVERY_MS = 1_000;
const name = process.argv[2] ?? `pid ${process.pid}`;

const client = await Client.connect(process.env.ERAFT_ENDPOINTS ?? '127.0.0.1:2460');
const kv = client.as('utf8', 'utf8');

async function lead({ token, lost }) {
  console.log(`${name} leads with token ${token}`);
  for (;;) {
    await sleep(EVERY_MS - (Date.now() % EVERY_MS), undefined, { signal: lost });
    // A process that was suspended right here believes that it still leads. The condition stops it.
    const { ok } = await kv.transact([{ increment: 'cron/runs', by: 1 }], {
      when: [{ key: 'cron/leader', revision: token }],
    });
    if (ok) console.log(`${name} has run the task`);
  }
}

for (;;) {
  const held = await kv.lock('cron/leader', { value: name, ttlMs: 3_000 });
  await lead(held).catch((error) => console.log(`${name} leads no more: ${(error.cause ?? error).message}`));
  await held.release();
}
