// The settings and the protocol of the writer, a child process that puts keys at a steady rate.
import { setTimeout as delay } from 'node:timers/promises';
import type { ManagedProcess } from '../lib/processes.js';

/** The same for all systems. `outstanding` is the maximum number of puts in flight. */
export const WRITER_CONFIG = {
  clients: 8,
  keys: 10_000,
  keyBytes: 8,
  valueBytes: 256,
  timeoutMs: 30_000,
  outstanding: 100_000,
} as const;

/** Statistics since the previous request. The writer prints them for each line that it reads. */
export interface WriterStats {
  readonly completed: number;
  /** Error counts by error code. */
  readonly errors: Readonly<Record<string, number>>;
  /**
   * The longest time without a completed write. The gap may have started before this interval, and may still be open.
   */
  readonly longestMs: number;
}

/** The longest time without a completed write during one fault, and the number of failed writes. */
export interface WriteGap {
  readonly ms: number;
  readonly errors: number;
}

/**
 * The cluster counts as recovered after a window of this length in which every write gap is shorter than the window.
 */
const RECOVERY_WINDOW_MS = 1_000;

/**
 * Runs `event` and waits for the cluster to recover. Returns the longest time without a completed write, and the number
 * of errors.
 */
export async function measureWriteGap(writer: ManagedProcess, event: () => Promise<unknown>): Promise<WriteGap> {
  await takeWriterStats(writer);
  await event();
  const gap = { ms: 0, errors: 0 };
  for (;;) {
    await delay(RECOVERY_WINDOW_MS);
    const { longestMs, errors } = await takeWriterStats(writer);
    gap.ms = Math.max(gap.ms, longestMs);
    for (const count of Object.values(errors)) gap.errors += count;
    if (longestMs < RECOVERY_WINDOW_MS) return gap;
  }
}

async function takeWriterStats(writer: ManagedProcess): Promise<WriterStats> {
  return JSON.parse(await writer.request('')) as WriterStats;
}
