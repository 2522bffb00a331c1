// Limits the number of archives (`SnapshotStore.archive`) in a data directory.
import { readdir, rm } from 'node:fs/promises';
import { basename, dirname, join } from 'node:path';

/** The group, log index and term, in hexadecimal digits of fixed width. A renamed file is never deleted. */
const ARCHIVE_NAME = /^([0-9a-f]{8})-[0-9a-f]{16}-[0-9a-f]{16}\.snap$/;

/** Implements `SnapshotStore.pruneArchives` for the data directory `dir`. */
export async function* pruneArchives(dir: string, newPath: string): AsyncIterable<string> {
  const archiveDir = dirname(newPath);
  const newName = basename(newPath);
  const groupOf = (name: string): string | undefined => ARCHIVE_NAME.exec(name)?.[1];
  const group = groupOf(newName);
  if (group === undefined) return;
  const earlier = (await readdir(join(dir, archiveDir))).filter((name) => name !== newName && groupOf(name) === group);
  // The names sort by log index. Keep the oldest and the newest of the earlier archives.
  for (const name of earlier.sort().slice(1, -1)) {
    await rm(join(dir, archiveDir, name), { force: true });
    yield join(archiveDir, name);
  }
}
