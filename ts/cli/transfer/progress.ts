// The progress line of an export or import.
import { formatCount } from '../../base/format.js';
import type { Io } from '../io.js';
import { fitsStatusLine, withStatusLine } from '../progress.js';

interface Progress {
  readonly keys: number;
  readonly position?: string | undefined;
}

/** Reports the current fields of `progress` until `work` has settled. */
export function showProgress<R>(io: Io, progress: Progress, work: Promise<R>): Promise<R> {
  const startedAt = performance.now();
  const keysAtStart = progress.keys;
  const describe = (): string => {
    const { keys, position } = progress;
    const rate = Math.round(((keys - keysAtStart) * 1_000) / (performance.now() - startedAt));
    const counts = `${formatCount(keys, 'key')}, ${formatCount(rate, 'key')}/s`;
    const line = `${counts} (--resume ${position})`;
    // A truncated position could look valid, so it is shown whole or not at all.
    return position !== undefined && fitsStatusLine(io, line) ? line : counts;
  };
  return withStatusLine(io, describe, work);
}
