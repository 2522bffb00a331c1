// The time of a node's last write, which helps an operator to choose a survivor for unsafe recovery (recovery.ts). It
// is taken from the modification times of the WAL's files.
import { readdir, stat, utimes } from 'node:fs/promises';
import { join } from 'node:path';

/**
 * Returns the WAL's files with their modification times. Errors are ignored, because opening the directory reports them
 * later.
 */
async function logFiles(dir: string): Promise<{ readonly path: string; readonly modifiedAt: Date }[]> {
  const logDir = join(dir, 'log');
  const names = await readdir(logDir).catch(() => []);
  const files = names.map(async (name) => {
    const path = join(logDir, name);
    const fileStat = await stat(path).catch(() => undefined);
    return fileStat === undefined ? [] : [{ path, modifiedAt: fileStat.mtime }];
  });
  return (await Promise.all(files)).flat();
}

/** Returns the time of the last write to the WAL, or null if it has no files. */
export async function lastLogWriteTime(dir: string): Promise<Date | null> {
  const times = (await logFiles(dir)).map(({ modifiedAt }) => modifiedAt.getTime());
  return times.length === 0 ? null : new Date(Math.max(...times));
}

/**
 * Opening the WAL changes modification times. This sets them back to `original`, so that a later inspection reports the
 * same `lastWritten`.
 */
export async function restoreLogWriteTime(dir: string, original: Date | null): Promise<void> {
  if (original === null) return;
  const touched = (await logFiles(dir)).filter(({ modifiedAt }) => modifiedAt > original);
  await Promise.all(touched.map(({ path }) => utimes(path, original, original)));
}
