import type { SystemCommand } from '../proto/system-frames.js';

/** Access to the system keys. They have text values, and exist only after the cluster's first shard split. */
export interface SystemKeys {
  /** Returns the keys that start with `prefix` and their values, in ascending order unless `reverse` is set. */
  scan(prefix: string, limit?: number, reverse?: boolean): Promise<ReadonlyMap<string, string>>;
  /** Applies the commands atomically. Returns false, and changes nothing, if `ifAbsentKey` exists. */
  write(commands: readonly SystemCommand[], ifAbsentKey?: string): Promise<boolean>;
  /** Increments a counter and returns it. No value is returned twice. */
  incrementCounter(counter: string): Promise<number>;
}

const SAFE_INTEGER_DIGITS = 16;

/**
 * Formats a number with a fixed width, so that keys which contain it sort numerically. A negative number counts as 0,
 * so a caller that retains the last n keys can always delete key `latest - n`, even while fewer than n keys exist.
 */
export function zeroPad(value: number): string {
  return String(Math.max(0, value)).padStart(SAFE_INTEGER_DIGITS, '0');
}
