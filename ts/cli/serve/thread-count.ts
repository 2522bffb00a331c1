// Chooses the number of listener threads of `eraft serve`.
import { assertSetting } from '../../base/known-options.js';
import { cacheBytesWithThreads } from '../../base/memory-budget.js';

const LISTENER_THREADS_MAX = 64;
/** With fewer CPUs, listener threads would take time from the Raft thread, the WAL and RocksDB. */
const CPUS_MIN = 4;
/** The default leaves this many CPUs to the node's other threads. */
const CPUS_FOR_THE_NODE = 2;
/** About this many listener threads saturate the Raft thread with writes. */
const DEFAULT_THREADS_MAX = 8;

/** The threads take their memory from the read cache, of which the default leaves at least half. */
export function defaultListenerThreads(cpus: number, memoryBytes: number, platform = process.platform): number {
  if (platform !== 'linux' || cpus < CPUS_MIN) return 0;
  let threads = Math.min(Math.floor(cpus) - CPUS_FOR_THE_NODE, DEFAULT_THREADS_MAX);
  while (threads > 0 && cacheBytesWithThreads(memoryBytes, threads) < cacheBytesWithThreads(memoryBytes, 0) / 2)
    threads--;
  return threads;
}

/** @throws EraftError ERAFT_CONFIG */
export function checkListenerThreads(threads: number, memoryBytes: number): void {
  assertSetting(
    threads <= LISTENER_THREADS_MAX,
    `listenerThreads is ${threads}, but must be at most ${LISTENER_THREADS_MAX}`,
  );
  let fitting = threads;
  while (fitting > 0 && cacheBytesWithThreads(memoryBytes, fitting) <= 0) fitting--;
  assertSetting(
    fitting === threads,
    `listenerThreads is ${threads}, but a memoryBytes of ${memoryBytes} has room for only ${fitting}. Raise memoryBytes, or use fewer threads`,
  );
}
