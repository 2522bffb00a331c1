// Reads a surviving node's data directory for unsafe recovery (recovery.ts).
//
// Opening a directory rewrites files, and sets the corrupt part of a log aside. The recovery also applies uncommitted
// entries. All of that happens in a copy, so that the directory itself stays a valid member of the old cluster.

import { constants, existsSync } from 'node:fs';
import { cp, mkdir, readdir, stat, symlink } from 'node:fs/promises';
import { join } from 'node:path';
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
  /** The time of the last write to the log, or null if the log has no files. */
  readonly lastWritten: Date | null;
}

/** Copies `dir`, which must be locked, to the new directory `copy`, and opens that. The caller closes the storage. */
export async function openSurvivor(dir: string, copy: string): Promise<Survivor> {
  const withRealPaths = (text: string): string => text.replaceAll(copy, dir);
  let storage: Storage | undefined;
  try {
    const lastWritten = await lastLogWriteTime(dir);
    await copyDataDir(dir, copy);
    // In stepped mode, no background thread maintains the copy.
    storage = await openStorage({
      dir: copy,
      mode: 'stepped',
      mustExist: true,
      salvageLog: true,
      rebuildStore: true,
      onProgress: () => undefined,
    });
    return { dir, storage, replicas: await listReplicas(storage, dir, withRealPaths), lastWritten };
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

async function copyDataDir(dir: string, copy: string): Promise<void> {
  const linkOrCopy = async (from: string, to: string): Promise<boolean> => {
    if (!IMMUTABLE_FILE.test(from)) return true;
    await symlink(from, to);
    return false;
  };
  const options = { recursive: true, dereference: true, mode: constants.COPYFILE_FICLONE, filter: linkOrCopy };
  await mkdir(copy, { recursive: true, mode: 0o700 });
  for (const name of COPIED_NAMES)
    if (existsSync(join(dir, name))) await cp(join(dir, name), join(copy, name), options);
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
