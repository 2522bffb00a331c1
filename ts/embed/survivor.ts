// Reads a surviving node's data directory for unsafe recovery (recovery.ts).
//
// Opening a directory rewrites files, and sets the corrupt part of a log aside. The recovery also applies uncommitted
// entries. All of that happens in a copy, so that the directory itself stays a valid member of the old cluster.

import { constants, existsSync } from 'node:fs';
import { chmod, copyFile, mkdir, readdir, stat, symlink } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { EraftError, errorMessage } from '../base/errors.js';
import { openStorage, type Storage, survivingStates } from '../storage/index.js';
import type { SurvivingReplica } from './recovery-sources.js';
import { survivingLogOf } from './surviving-log.js';

/** The parts of a data directory that hold the node's state. The last two complete an interrupted directory swap. */
const COPIED_NAMES = [
  'identity',
  'incarnations',
  'damage',
  'users',
  'log',
  'store',
  'recovered',
  'before-recovery/identity',
];
/** RocksDB never modifies these files, which hold nearly all data. The copy only has symbolic links to them. */
const IMMUTABLE_FILE = /\.(sst|blob)$/;

/** An open copy of a surviving node's data directory. */
export interface Survivor {
  readonly dir: string;
  readonly storage: Storage;
  readonly replicas: readonly SurvivingReplica[];
  /** The first damage that was found in the store, if any. */
  readonly storeDamage: string | undefined;
  /** The time of the last write to the log, or null if the log has no files. */
  readonly lastWritten: Date | null;
}

/**
 * Copies `dir` to the new directory `copy`, and opens that. No node may run in `dir`. The caller closes the storage.
 *
 * @param storeFilesMax - The number of files that the copy's store may keep open.
 */
export async function openSurvivor(dir: string, copy: string, storeFilesMax: number): Promise<Survivor> {
  const withRealPaths = (text: string): string => text.replaceAll(copy, dir);
  let storage: Storage | undefined;
  try {
    const lastWritten = await lastLogWriteTime(dir);
    for (const name of COPIED_NAMES) if (existsSync(join(dir, name))) await copyTree(join(dir, name), join(copy, name));
    // In stepped mode, no background thread maintains the copy.
    storage = await openStorage({
      dir: copy,
      mode: 'stepped',
      mustExist: true,
      salvageLog: true,
      rebuildStore: true,
      storeFilesMax,
      onProgress: () => undefined,
    });
    const replicas = await listReplicas(storage, dir, withRealPaths);
    const { reason } = storage.damage.record();
    return { dir, storage, replicas, storeDamage: reason === null ? undefined : withRealPaths(reason), lastWritten };
  } catch (cause) {
    await storage?.close();
    if (!EraftError.is(cause))
      throw new EraftError('ERAFT_IO', `cannot copy ${dir}: ${errorMessage(cause)}`, { cause });
    const { summary, reason, advice } = cause.explanation;
    throw new EraftError(cause.code, {
      summary: withRealPaths(summary),
      reason: reason && withRealPaths(reason),
      advice: advice && withRealPaths(advice),
    });
  }
}

/** Unlike `cp`, makes a copy that can be changed and deleted even if the original is write-protected. */
async function copyTree(from: string, to: string): Promise<void> {
  const isDirectory = (await stat(from)).isDirectory();
  await mkdir(isDirectory ? to : dirname(to), { recursive: true, mode: 0o700 });
  if (isDirectory) for (const name of await readdir(from)) await copyTree(join(from, name), join(to, name));
  else if (IMMUTABLE_FILE.test(from)) await symlink(from, to);
  else await copyFile(from, to, constants.COPYFILE_FICLONE).then(() => chmod(to, 0o600));
}

async function listReplicas(
  storage: Storage,
  dir: string,
  withRealPaths: (text: string) => string,
): Promise<SurvivingReplica[]> {
  const { nodeId, directoryId } = storage.identity;
  const states = await survivingStates(storage.token);
  // `recoveredGroups` returns each group's state as loaded from disk. The name refers to ordinary crash recovery.
  return storage.recoveredGroups().map((groupState) => {
    const { group, damaged } = groupState;
    return {
      group,
      dir,
      nodeId,
      directoryId,
      log: survivingLogOf(groupState, nodeId),
      state: states.find((state) => state.group === group),
      logDamage: damaged && withRealPaths(damaged.description),
      hasConflict: group in storage.damage.record().conflicts,
    };
  });
}

async function lastLogWriteTime(dir: string): Promise<Date | null> {
  const names = await readdir(join(dir, 'log')).catch(() => []);
  const files = await Promise.all(names.map((name) => stat(join(dir, 'log', name))));
  return files.length === 0 ? null : new Date(Math.max(...files.map(({ mtimeMs }) => mtimeMs)));
}
