// The worker thread of `Pacer`: sleeps until each tick is due, and then wakes its parent thread with a message.
import { parentPort, workerData } from 'node:worker_threads';
import { FLAG_INDEX, type PacerWorkerData } from './pacer.js';

const { sharedFlags, intervalMs } = workerData as PacerWorkerData;

/**
 * @param start - The start of the schedule, from `process.hrtime`. The parent sends it in a message, which arrives
 *   slightly later, so counting from the arrival would delay every tick.
 */
function run(start: bigint): void {
  for (let nextTickMs = 0; ; nextTickMs += intervalMs) {
    const remainingMs = nextTickMs - Number(process.hrtime.bigint() - start) / 1e6;
    if (remainingMs > 0) Atomics.wait(sharedFlags, FLAG_INDEX.stopped, 0, remainingMs);
    if (Atomics.load(sharedFlags, FLAG_INDEX.stopped) !== 0) return;
    // Skip this tick if the parent has not handled the previous one yet.
    if (Atomics.exchange(sharedFlags, FLAG_INDEX.tickPending, 1) === 0) parentPort?.postMessage('tick');
  }
}

parentPort?.once('message', run);
parentPort?.postMessage('ready');
