// A follower process of the three-node store. Its argument is `StoreOptions` as JSON, and it runs until SIGTERM.
import { Store, type StoreOptions } from '../../ts/index.js';
import { PEER_READY_LINE } from './eraft-stores.js';

const options = JSON.parse(process.argv[2] ?? '') as StoreOptions;
const store = await Store.open(options);
process.once('SIGTERM', () => void store.close());
process.stdout.write(`${PEER_READY_LINE}\n`);
