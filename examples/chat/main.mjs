// A chat. Who comes reads the messages of the last day first.
//
//   node main.mjs alice    and with other names in other terminals; Ctrl-D leaves
import { createInterface } from 'node:readline';
import { Client } from 'eraft/client';

const KEEP_MS = 24 * 60 * 60_000;
const name = process.argv[2] ?? 'somebody';

const client = await Client.connect(process.env.ERAFT_ENDPOINTS ?? '127.0.0.1:2460');
const kv = client.as('utf8', 'utf8');

async function listen() {
  for await (const change of kv.watch({ prefix: 'chat/', initial: true })) {
    if (change.type === 'put') console.log(change.value);
    if (change.type === 'ready') console.log('-- type a message');
  }
}

async function speak() {
  for await (const line of createInterface({ input: process.stdin })) {
    const { value: number } = await kv.increment('chat-count');
    await kv.put(`chat/${String(number).padStart(12, '0')}`, `${name}: ${line}`, { ttlMs: KEEP_MS });
  }
  await client.close(); // ends the watch, too
}

await Promise.all([listen(), speak()]);
