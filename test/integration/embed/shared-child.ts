// The child of shared-processes.test.ts. It runs as a process, a node:cluster worker or a thread, reports whether it
// owns the directory, and exits when its parent disconnects.
import { parentPort } from 'node:worker_threads';
import { Store } from '../../../ts/index.js';

const store = await Store.open({ dir: process.argv[2] ?? '', shared: true, timeoutMs: 30_000 });
await store.increment('opened');
(parentPort ?? process).on('message', () => undefined);
if (parentPort === null) process.send?.(store.ownsDirectory);
else parentPort.postMessage(store.ownsDirectory);
