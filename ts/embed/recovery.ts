// Implements unsafe recovery. The cluster's membership is read from the log of the meta group.

import { randomBytes } from 'node:crypto';
import { constants, existsSync } from 'node:fs';
import { cp, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import { EraftError } from '../base/errors.js';
import { checkBuildSupportsLevel, toBuildInfo } from '../base/feature-level.js';
import { assertKnownOptions, assertOptionTypes, wrongType } from '../base/known-options.js';
import { BUILD } from '../base/version.js';
import { META_GROUP } from '../proto/frame.js';
import { encodeGroupConf, type GroupConf, ROLE, settingsOf } from '../proto/group-conf.js';
import { openStorage, recoverDataDir, type Storage } from '../storage/index.js';
import { lastLogWriteTime, restoreLogWriteTime } from './log-write-time.js';
import { type SurvivingLog, survivingLogOf } from './surviving-log.js';
import { findSurvivingShards } from './surviving-shards.js';
import { inspectSurvivor, type Survivor } from './survivor.js';

/** The subdirectory that holds the copy in which a corrupted log is inspected. */
const COPY_DIR = 'recovery-inspection';
/** The parts of a data directory that hold the node's state. */
const COPIED_NAMES = ['identity', 'incarnations', 'damage', 'users', 'log', 'store'];

/** Options for {@link Store.recover}. */
export interface RecoverOptions {
  /** The data directory of the surviving node, which must be stopped. */
  readonly dir: string;
  /** Called with a description of the directory before the recovery. Return true to recover it, or false to cancel. */
  readonly confirm: (survivor: Survivor) => boolean | Promise<boolean>;
  /**
   * Proceeds even if {@link Survivor.problems} is not empty, and uses the readable part of a corrupted log. Such a log
   * is inspected in a temporary copy of the directory, and is repaired only after `confirm` returns true. Default:
   * false.
   */
  readonly force?: boolean | undefined;
  /**
   * Only inspects the directory. `confirm` is called even if there are problems, and its result is ignored. Default:
   * false.
   */
  readonly dryRun?: boolean | undefined;
}

/** Implements `Store.recover`. Returns the path at which the old data is kept, or null if nothing was recovered. */
export async function recover(options: RecoverOptions): Promise<string | null> {
  assertKnownOptions('Store.recover', options, /* top level */ '', { '': ['dir', 'confirm', 'force', 'dryRun'] });
  assertOptionTypes(options, { force: 'boolean', dryRun: 'boolean' });
  const { dir, confirm, force = false, dryRun = false } = options;
  if (typeof dir !== 'string' || dir === '') throw wrongType('dir', 'the path of the data directory', dir);
  if (typeof confirm !== 'function') throw wrongType('confirm', 'a function that returns whether to proceed', confirm);
  const lastWritten = await lastLogWriteTime(dir);
  const mayProceed = async (survivor: Survivor): Promise<boolean> => {
    if (survivor.problems.length > 0 && !force && !dryRun) throw cannotRecoverError(dir, survivor.problems);
    return (await confirm(survivor)) && !dryRun;
  };
  let storage = await openSurvivor(dir, /* repair */ false).catch((error: EraftError) => {
    if (force && isCorrupted(error)) return undefined;
    throw error;
  });
  let confirmedCopy: Survivor | undefined;
  if (storage === undefined) {
    // The data is corrupted. A repair changes the directory, so the operator first confirms its result on a copy.
    confirmedCopy = await inspectRepairedCopy(dir, lastWritten);
    if (!(await mayProceed(confirmedCopy))) return null;
    storage = await openSurvivor(dir, /* repair */ true);
  }
  let oldDataDir: string | null = null;
  try {
    const { survivor, log } = await inspect(storage, dir, lastWritten);
    // The directory was not locked while its repaired copy was confirmed, so its node may have run.
    if (confirmedCopy !== undefined && !isDeepStrictEqual(logPositionsOf(survivor), logPositionsOf(confirmedCopy)))
      throw new EraftError('ERAFT_DATA_LOCKED', `${dir} changed after it was inspected. Stop its node, and try again`);
    if (confirmedCopy !== undefined || (await mayProceed(survivor)))
      oldDataDir = await createNewCluster(storage, dir, log);
  } finally {
    await storage.close();
    // Opening the log changed its modification time. Undo that, so that the next inspection reports the original time.
    if (oldDataDir === null) await restoreLogWriteTime(dir, lastWritten);
  }
  if (oldDataDir !== null) await completeDirectorySwap(dir);
  return oldDataDir;
}

/** Describes an open directory, and finds the data from which the new cluster would be created. */
async function inspect(storage: Storage, dir: string, lastWritten: Date | null) {
  const { missing, reason } = storage.damage.record();
  if (missing.length > 0)
    throw new EraftError('ERAFT_DATA_DAMAGED', {
      summary: `cannot recover ${dir}`,
      reason: reason === null ? 'its damaged store was discarded, and is not rebuilt yet' : 'its store is damaged',
      advice: 'use another surviving node, or restore a backup',
    });
  // `recoveredGroups` returns each group's state as loaded from disk. The name refers to ordinary crash recovery.
  const metaGroupState = storage.recoveredGroups().find((candidate) => candidate.group === META_GROUP);
  if (metaGroupState === undefined) throw noDataError(dir);
  const log = survivingLogOf(metaGroupState, storage.identity.nodeId);
  const survivingData = findSurvivingShards(storage);
  if (log.lastIndex === 0 || survivingData.shards.length === 0) throw noDataError(dir);
  const levelError = checkBuildSupportsLevel(log.conf.level, toBuildInfo(BUILD));
  if (levelError !== undefined) throw new EraftError('ERAFT_VERSION', levelError);
  const survivor = await inspectSurvivor(storage, metaGroupState, log, survivingData, lastWritten);
  return { survivor, log };
}

/**
 * Describes a directory with a corrupted log. Such a log can be opened only by repairing it, which sets its damaged
 * part aside, so this is done in a copy. The copy needs no more disk space than the recovery itself.
 */
async function inspectRepairedCopy(dir: string, lastWritten: Date | null): Promise<Survivor> {
  const copy = join(dir, COPY_DIR);
  const removeCopy = () => rm(copy, { recursive: true, force: true });
  try {
    await removeCopy(); // left by an interrupted call
    for (const name of COPIED_NAMES.filter((each) => existsSync(join(dir, each))))
      await cp(join(dir, name), join(copy, name), {
        recursive: true,
        dereference: true,
        mode: constants.COPYFILE_FICLONE,
      });
    const storage = await openSurvivor(copy, /* repair */ true);
    const { survivor } = await inspect(storage, dir, lastWritten).finally(() => storage.close());
    return { ...survivor, problems: survivor.problems.map((problem) => problem.replaceAll(`/${COPY_DIR}`, '')) };
  } catch (cause) {
    if (EraftError.is(cause)) throw cause;
    throw new EraftError('ERAFT_IO', `cannot copy ${dir} to inspect it: ${(cause as Error).message}`, { cause });
  } finally {
    await removeCopy();
  }
}

function logPositionsOf(survivor: Survivor): number[][] {
  return [survivor, ...survivor.shards].map(({ lastTerm, lastIndex }) => [lastTerm, lastIndex]);
}

/**
 * Opens and closes the directory, because opening swaps the new cluster's data into place. If the directory is locked,
 * a service manager has already restarted the node, and that process completes the swap.
 */
async function completeDirectorySwap(dir: string): Promise<void> {
  try {
    await (await openSurvivor(dir, /* repair */ false)).close();
  } catch (error) {
    if (!EraftError.is(error) || error.code !== 'ERAFT_DATA_LOCKED') throw error;
  }
}

/**
 * Writes the new cluster's data under a new directory id. Returns the path at which the old data is kept. `token`
 * identifies the open storage engine.
 */
function createNewCluster({ token, identity }: Storage, dir: string, { conf }: SurvivingLog): Promise<string> {
  const directoryId = randomBytes(8).toString('hex');
  const encodedConf = encodeGroupConf(singleNodeConf(conf, identity.nodeId, directoryId));
  return recoverDataDir(token, encodedConf, { dir, directoryId });
}

/**
 * Returns a configuration with this node as its only voter. The target number of voters is preserved, so nodes that
 * join later are promoted until it is reached. Continuous backup is the only setting that is not carried over.
 */
function singleNodeConf(conf: GroupConf, nodeId: number, directoryId: string): GroupConf {
  const { members, nextId } = conf;
  const address = members.get(nodeId)?.address;
  return {
    members: new Map([[nodeId, { directoryId, role: ROLE.voter, address }]]),
    nextId: Math.max(nextId ?? 0, nodeId + 1, ...[...members.keys()].map((memberId) => memberId + 1)),
    ...settingsOf(conf),
    backup: undefined,
  };
}

/** Opens the directory under the identity that is stored in it. With `repair`, a corrupted log is accepted. */
async function openSurvivor(dir: string, repair: boolean): Promise<Storage> {
  const options = { dir, mustExist: true, salvageLog: repair, rebuildStore: repair };
  try {
    return await openStorage({ ...options, onProgress: () => undefined });
  } catch (error) {
    if (!EraftError.is(error)) throw error;
    if (error.code === 'ERAFT_DATA_MISSING') throw noDataError(dir);
    if (isCorrupted(error) && !repair) throw cannotRecoverError(dir, ['its data is corrupted'], error);
    throw error;
  }
}

function isCorrupted({ code }: EraftError): boolean {
  return code === 'ERAFT_LOG_LOST' || code === 'ERAFT_DATA_DAMAGED';
}

function noDataError(dir: string): EraftError {
  return new EraftError('ERAFT_DATA_MISSING', `nothing to recover: ${dir} contains no node data`);
}

function cannotRecoverError(dir: string, problems: readonly string[], cause?: EraftError): EraftError {
  const advice =
    'fix the problem, or use another surviving node or a backup. As a last resort, set force (--force); data that this directory lacks is then lost. ' +
    'To save keys that only another survivor has, recover that node too, and copy them with eraft export and eraft import';
  const explanation = { summary: `cannot recover ${dir}`, reason: problems.join('; '), advice };
  return new EraftError(cause?.code ?? 'ERAFT_CONFIG', explanation, { cause });
}
