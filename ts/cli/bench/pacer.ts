// A high-resolution interval timer for the open-loop benchmark. Event-loop timers have a resolution of 1 ms, and
// polling the clock would take a core from the system under test. So a worker thread sleeps and wakes the event loop.
import { once } from 'node:events';
import { Worker } from 'node:worker_threads';
import { packageFile } from '../../base/package-files.js';

/** The data passed to the worker thread. `sharedFlags` is shared memory, indexed by `FLAG_INDEX`. */
export interface PacerWorkerData {
  readonly sharedFlags: Int32Array;
  readonly intervalMs: number;
}

/**
 * Indexes of the shared flags. `stopped` ends the thread. `tickPending` is set until its parent handles a tick, so
 * a busy event loop receives one tick instead of all that it missed.
 */
export const FLAG_INDEX = { stopped: 0, tickPending: 1 } as const;

export class Pacer {
  /** The start of the schedule, on the `performance.now()` clock. */
  readonly startMs: number;
  readonly #worker: Worker;
  readonly #sharedFlags: Int32Array;

  private constructor(worker: Worker, sharedFlags: Int32Array, delayMs: number) {
    this.startMs = performance.now() + delayMs;
    this.#worker = worker;
    this.#sharedFlags = sharedFlags;
    // The clock of hrtime is the same in all threads.
    worker.postMessage(process.hrtime.bigint() + BigInt(Math.round(delayMs * 1e6)));
  }

  /**
   * Calls `onTick` every `intervalMs` milliseconds, counted from `startMs`, until `stop` is called. A tick is typically
   * late by a few tens of microseconds.
   *
   * @param delayMs - The time until `startMs`, at which the first tick is due.
   */
  static async start(intervalMs: number, onTick: () => void, delayMs = 0): Promise<Pacer> {
    const sharedFlags = new Int32Array(new SharedArrayBuffer(2 * Int32Array.BYTES_PER_ELEMENT));
    const workerData: PacerWorkerData = { sharedFlags, intervalMs };
    const worker = new Worker(packageFile('cli/bench/pacer-thread.js'), { workerData });
    await once(worker, 'message'); // wait until the worker is ready
    worker.on('message', () => {
      Atomics.store(sharedFlags, FLAG_INDEX.tickPending, 0);
      onTick();
    });
    return new Pacer(worker, sharedFlags, delayMs);
  }

  async stop(): Promise<void> {
    const exited = once(this.#worker, 'exit');
    Atomics.store(this.#sharedFlags, FLAG_INDEX.stopped, 1);
    Atomics.notify(this.#sharedFlags, FLAG_INDEX.stopped);
    await exited;
  }
}
