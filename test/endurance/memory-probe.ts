// Preloaded into the nodes of the endurance test. On SIGUSR2, it frees all garbage and logs the memory that remains.
//
// The plain resident size cannot show a slow leak. It varies by 100 MiB with the load, and a listener thread, which
// creates little long-lived garbage, accumulates it for hours before V8 starts a full collection.
import { once } from 'node:events';
import { Session } from 'node:inspector/promises';
import { trimNativeHeap } from '../../ts/storage/native.js';
import { privateBytesOf } from './usage.js';

const COLLECT = 'HeapProfiler.collectGarbage';

async function collectGarbageInAllThreads(): Promise<void> {
  const session = new Session();
  session.connect();
  const workerSessionIds: string[] = [];
  session.on('NodeWorker.attachedToWorker', ({ params }) => workerSessionIds.push(params.sessionId));
  await session.post('NodeWorker.enable', { waitForDebuggerOnStart: false });
  await session.post(COLLECT);
  for (const sessionId of workerSessionIds) {
    const reply = once(session, 'NodeWorker.receivedMessageFromWorker');
    const message = JSON.stringify({ id: 1, method: COLLECT });
    await session.post('NodeWorker.sendMessageToWorker', { sessionId, message });
    await reply;
  }
  // Disconnecting inside a callback of the inspector can deadlock.
  setImmediate(() => session.disconnect());
}

process.on('SIGUSR2', async () => {
  await collectGarbageInAllThreads();
  await trimNativeHeap();
  const line = { event: 'memory-sample', privateBytes: privateBytesOf(process.pid) };
  process.stderr.write(`${JSON.stringify(line)}\n`);
});
