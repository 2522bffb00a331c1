// Live configuration: every process keeps an in-memory copy of the settings, which a watch keeps up to date.
//
//   node main.mjs
//   eraft put config/theme dark
import { Client } from 'eraft/client';

const client = await Client.connect(process.env.ERAFT_ENDPOINTS ?? '127.0.0.1:2460');
const kv = client.namespace('config/').as('utf8', 'utf8');

const config = new Map();
let isComplete = false;

// Process whole batches, so that all changes of one transaction take effect together.
for await (const { changes } of kv.watch({ initial: true }).batches()) {
  for (const change of changes) {
    if (change.type === 'put') config.set(change.key, change.value);
    if (change.type === 'delete') config.delete(change.key);
    if (change.type === 'ready') isComplete = true;
    if (change.type === 'reset') {
      config.clear();
      isComplete = false;
    }
  }
  if (isComplete && changes.length > 0) applySettings(Object.fromEntries(config));
}

function applySettings(settings) {
  console.log(JSON.stringify(settings));
}
