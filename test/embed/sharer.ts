// One of the processes, workers of node:cluster or threads of shared-processes.test.ts. It ends when its parent lets go of it.
import { parentPort } from 'node:worker_threads';
import { Store } from '../../ts/index.js';

const store = await Store.open({ dir: process.argv[2] ?? '', shared: true, timeoutMs: 30_000 });
await store.increment('opened');
(parentPort ?? process).on('message', () => undefined);
if (parentPort === null) process.send?.(store.holdsFolder);
else parentPort.postMessage(store.holdsFolder);
