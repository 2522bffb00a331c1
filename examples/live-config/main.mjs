// Settings that change in all processes at once, and are read from memory.
//
//   node main.mjs
//   eraft put config/theme dark
import { Client } from 'eraft/client';

const PREFIX = 'config/';

const client = await Client.connect(process.env.ERAFT_ENDPOINTS ?? '127.0.0.1:2460');
const kv = client.as('utf8', 'utf8');

const draft = new Map();
let isWhole = false;

// Batch by batch: what one transaction has changed comes into force together.
for await (const { changes } of kv.watch({ prefix: PREFIX, initial: true }).batches()) {
  for (const change of changes) {
    if (change.type === 'put') draft.set(change.key.slice(PREFIX.length), change.value);
    if (change.type === 'delete') draft.delete(change.key.slice(PREFIX.length));
    if (change.type === 'ready') isWhole = true;
    if (change.type === 'reset') {
      draft.clear();
      isWhole = false;
    }
  }
  if (isWhole && changes.length > 0) use(Object.fromEntries(draft));
}

function use(settings) {
  console.log(JSON.stringify(settings));
}
