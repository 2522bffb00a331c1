import type { SystemCommand } from '../proto/system-frames.js';

/** Rows of text that are replicated to all nodes, apart from clients' keys. There are none before there are several shards. */
export interface Rows {
  /** Those whose keys begin with `prefix`, ascending; or the last ones first. */
  scan(prefix: string, limit?: number, reverse?: boolean): Promise<ReadonlyMap<string, string>>;
  /** All of it or nothing. False: `absent` is there, and nothing was done. */
  write(commands: readonly SystemCommand[], absent?: string): Promise<boolean>;
  /** Counts up: nobody is given the same number twice. */
  next(counter: string): Promise<number>;
}

/** A number as part of a key: in the order of numbers. */
export function digits(number: number): string {
  return String(Math.max(0, number)).padStart(16, '0');
}
