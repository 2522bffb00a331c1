// Periodically returns freed native memory to the operating system. An embedded store does not do this, because it
// affects the whole process.
//
// glibc divides its heap into arenas, and shrinks each only from its end. Without trimming, every arena keeps the
// memory of its largest burst so far, such as a backup or a snapshot transfer.
import { setTimeout as delay } from 'node:timers/promises';
import { MiB } from '../../base/limits.js';
import { memoryUsage } from '../../base/process-limits.js';
import { trimNativeHeap } from '../../storage/index.js';

/** Trimming delays threads that allocate, so the next interval is this many times as long as the last trim. */
const INTERVAL_FACTOR = 1_000;
const INTERVAL_MS_MIN = 10_000;
const INTERVAL_MS_MAX = 60_000;
/**
 * A larger process is not trimmed, because the delay could cause an election: a badly fragmented heap takes about
 * 100 ms per GiB. Only nodes with enlarged caches reach this size, and bursts are a small part of their memory.
 */
const RESIDENT_BYTES_MAX = 2_048 * MiB;

/** Runs until the process exits, and does not keep it alive. */
export async function trimHeapPeriodically(): Promise<never> {
  let intervalMs = INTERVAL_MS_MIN;
  for (;;) {
    await delay(intervalMs, undefined, { ref: false });
    const { rss } = memoryUsage();
    if (rss === undefined || rss > RESIDENT_BYTES_MAX) continue;
    const startedAt = performance.now();
    await trimNativeHeap();
    const durationMs = performance.now() - startedAt;
    intervalMs = Math.min(Math.max(durationMs * INTERVAL_FACTOR, INTERVAL_MS_MIN), INTERVAL_MS_MAX);
  }
}
