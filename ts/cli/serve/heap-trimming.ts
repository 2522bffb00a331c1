// Returns freed native memory to the operating system. An embedded store does not do this, because it
// affects the whole process.
//
// glibc divides its heap into arenas, and shrinks each only from its end. Without trimming, every arena keeps the
// memory of its largest burst so far, such as a backup or a snapshot transfer.
import { setTimeout as delay } from 'node:timers/promises';
import { MiB } from '../../base/limits.js';
import { memoryUsage } from '../../base/process-limits.js';
import { setNativeHeapThresholds, trimNativeHeap } from '../../storage/index.js';

/** Trimming delays threads that allocate, so the next interval is this many times as long as the last trim. */
const INTERVAL_FACTOR = 1_000;
const INTERVAL_MS_MIN = 10_000;
const INTERVAL_MS_MAX = 60_000;
/** The measured time to trim a heap in which every second block of 16 KiB is free. */
const TRIM_MS_PER_MIB = 0.1;
const ELECTION_TIMEOUT_FRACTION_MAX = 0.2;

/** Freeing a large block shrinks its arena if this much at the end is free. */
const TRIM_THRESHOLD_BYTES = 1 * MiB;
/**
 * Smaller blocks never get their own mappings. Setting the trim threshold also stops glibc from raising this one, so it
 * is set to glibc's maximum. If values of 1 MiB got their own mappings, page faults would slow their puts by a fifth.
 */
const MMAP_THRESHOLD_BYTES = 32 * MiB;

/**
 * Limits the free memory at the end of each arena, which `trimNativeHeap` releases only for the main thread's arena. By
 * default, glibc raises that limit as larger blocks are freed, up to 64 MiB for each arena.
 */
export function limitFreeArenaMemory(): void {
  if (!setsMallocThreshold(process.env)) setNativeHeapThresholds(MMAP_THRESHOLD_BYTES, TRIM_THRESHOLD_BYTES);
}

/** Returns whether the operator has chosen either threshold, in which case glibc raises neither. */
export function setsMallocThreshold(env: NodeJS.ProcessEnv): boolean {
  const hasTunable = /glibc\.malloc\.(mmap|trim)_threshold=/.test(env.GLIBC_TUNABLES ?? '');
  return hasTunable || Boolean(env.MALLOC_MMAP_THRESHOLD_ || env.MALLOC_TRIM_THRESHOLD_);
}

/** Returns whether trimming a process of this size is too brief to cause an election. */
export function isTrimSafe(residentBytes: number, electionTimeoutMs: number): boolean {
  return (residentBytes / MiB) * TRIM_MS_PER_MIB <= electionTimeoutMs * ELECTION_TIMEOUT_FRACTION_MAX;
}

/** Runs until the process exits, and does not keep it alive. */
export async function trimHeapPeriodically(electionTimeoutMs: number): Promise<never> {
  let intervalMs = INTERVAL_MS_MIN;
  for (;;) {
    await delay(intervalMs, undefined, { ref: false });
    const { rss } = memoryUsage();
    if (rss === undefined || !isTrimSafe(rss, electionTimeoutMs)) continue;
    const startedAt = performance.now();
    await trimNativeHeap();
    const durationMs = performance.now() - startedAt;
    intervalMs = Math.min(Math.max(durationMs * INTERVAL_FACTOR, INTERVAL_MS_MIN), INTERVAL_MS_MAX);
  }
}
