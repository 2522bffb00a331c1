// The worker thread of `Pacer`: sleeps until each tick is due, then posts a message to the main thread.
import { parentPort, workerData } from 'node:worker_threads';
import { CELL, type PacerData } from './pacer.js';

const { cells, everyMs } = workerData as PacerData;

/**
 * @param start - The start of the schedule, from `process.hrtime`. The message arrives later than that, so counting
 *   from its arrival would delay every tick.
 */
function run(start: bigint): void {
  const sinceMs = Number(process.hrtime.bigint() - start) / 1e6;
  for (let next = performance.now() - sinceMs + everyMs; ; next += everyMs) {
    const left = next - performance.now();
    if (left > 0) Atomics.wait(cells, CELL.stopped, 0, left);
    if (Atomics.load(cells, CELL.stopped) !== 0) return;
    if (Atomics.exchange(cells, CELL.ringing, 1) === 0) parentPort?.postMessage(0);
  }
}

parentPort?.once('message', run);
parentPort?.postMessage(0);
