// A chat room. A new participant first receives the messages of the last day, then new messages as they arrive.
//
//   node main.mjs alice    # run with other names in other terminals; Ctrl-D exits
import { createInterface } from 'node:readline';
import { Client } from 'eraft/client';

const MESSAGE_TTL_MS = 24 * 60 * 60_000;
const name = process.argv[2] ?? 'anonymous';

const client = await Client.connect(process.env.ERAFT_ENDPOINTS ?? '127.0.0.1:2460');
const messages = client.namespace('chat/').as('tuple', 'utf8');

async function printMessages() {
  for await (const change of messages.watch({ initial: true })) {
    if (change.type === 'put') console.log(change.value);
    if (change.type === 'ready') console.log('-- type a message');
  }
}

async function sendMessages() {
  for await (const line of createInterface({ input: process.stdin })) {
    const { value: number } = await client.increment('chat-count');
    await messages.put([number], `${name}: ${line}`, { ttlMs: MESSAGE_TTL_MS });
  }
  await client.close(); // also ends the watch
}

await Promise.all([printMessages(), sendMessages()]);
