// Unsafe recovery: creates a new cluster from one surviving data directory after a quorum was lost permanently.
import { randomBytes } from 'node:crypto';
import { EraftError } from '../base/errors.js';
import { toBuildInfo, checkBuildSupportsLevel } from '../base/feature-level.js';
import { assertKnownOptions } from '../base/known-options.js';
import { BUILD } from '../base/version.js';
import { encodeGroupConf, type GroupConf, ROLE } from '../proto/group-conf.js';
import { openStorage, recoverDataDir, type Storage } from '../storage/index.js';
import { type Holdings, holdingsOf } from './holdings.js';
import { shardsIn } from './surviving-shards.js';
import { forgetLook, lastWrite, type Survivor, survey } from './survivor.js';

/** Options for {@link Store.recover}. */
export interface RecoverOptions {
  /** The data directory of the surviving node, which must be stopped. */
  readonly dir: string;
  /** Called with a description of the directory before the recovery. Return true to recover it, or false to cancel. */
  readonly confirm: (survivor: Survivor) => boolean | Promise<boolean>;
  /**
   * Proceeds even if {@link Survivor.problems} is not empty, and uses the readable part of a corrupted log. Such a log
   * is opened for repair before `confirm` is called, so use `dryRun` to inspect it safely. Default: false.
   */
  readonly force?: boolean | undefined;
  /**
   * Only inspects the directory. `confirm` is called even if there are problems, and its result is ignored. Default:
   * false.
   */
  readonly dryRun?: boolean | undefined;
}

const GROUP = 1;

/** See `Store.recover`. */
export async function recover(options: RecoverOptions): Promise<string | null> {
  assertKnownOptions('Store.recover', options, '', { '': ['dir', 'confirm', 'force', 'dryRun'] });
  const { dir, confirm, force = false, dryRun = false } = options;
  if (typeof dir !== 'string' || dir === '') throw new TypeError('dir must be the path of the data directory');
  if (typeof confirm !== 'function') throw new TypeError('confirm must be a function that returns whether to proceed');
  const written = await lastWrite(dir);
  const storage = await openSurvivor(dir, force && !dryRun);
  let kept: string | null = null;
  try {
    const group = storage.recoveredGroups().find((each) => each.group === GROUP);
    if (group === undefined) throw nothingIn(dir);
    const holdings = holdingsOf(group, storage.snapshots.latest(GROUP), storage.identity.replica);
    const held = shardsIn(storage);
    if (holdings.lastIndex === 0 || held.shards.length === 0) throw nothingIn(dir);
    const objection = checkBuildSupportsLevel(holdings.conf.level, toBuildInfo(BUILD));
    if (objection !== '') throw new EraftError('ERAFT_VERSION', objection);
    const survivor = await survey(storage, group, holdings, held, written);
    if (survivor.problems.length > 0 && !force && !dryRun) throw refusal(dir, survivor.problems);
    if ((await confirm(survivor)) && !dryRun) kept = await begin(storage, dir, holdings, held.snapshots);
  } finally {
    await storage.close();
    if (kept === null) await forgetLook(dir, written);
  }
  if (kept !== null) await putInPlace(dir);
  return kept;
}

/**
 * Opens the directory once, which swaps the recovered data into place. If it is locked, a service manager has already
 * restarted the node, and that process completes the swap.
 */
async function putInPlace(dir: string): Promise<void> {
  try {
    await (await openSurvivor(dir, false)).close();
  } catch (error) {
    if (!EraftError.is(error) || error.code !== 'ERAFT_DATA_LOCKED') throw error;
  }
}

/** Writes the new cluster's data. Returns the directory in which the old data is kept. */
function begin(
  { token, identity }: Storage,
  dir: string,
  { conf }: Holdings,
  snapshots: readonly string[],
): Promise<string> {
  const uid = randomBytes(8).toString('hex');
  return recoverDataDir(token, snapshots, encodeGroupConf(alone(conf, identity.replica, uid)), { dir, uid });
}

/**
 * Returns a configuration with this node as its only voter. The target number of voters is preserved, so nodes that
 * join later are promoted until it is reached.
 */
function alone({ members, nextId, voters, level, splitLimits }: GroupConf, id: number, uid: string): GroupConf {
  const address = members.get(id)?.address ?? '';
  return {
    members: new Map([[id, { uid, role: ROLE.voter, address }]]),
    nextId: Math.max(nextId, id + 1, ...[...members.keys()].map((taken) => taken + 1)),
    voters,
    level,
    splitLimits,
    parent: 0,
  };
}

async function openSurvivor(dir: string, repair: boolean): Promise<Storage> {
  const options = { dir, nodeId: 0, bootstrapId: '', mustExist: true, trackIncarnations: true, repair };
  try {
    return await openStorage({ ...options, onProgress: () => undefined });
  } catch (error) {
    if (!EraftError.is(error)) throw error;
    if (error.code === 'ERAFT_DATA_MISSING') throw nothingIn(dir);
    if (error.code === 'ERAFT_DATA_DAMAGED' && !repair) throw refusal(dir, ['its data is corrupted'], error);
    throw error;
  }
}

function nothingIn(dir: string): EraftError {
  return new EraftError('ERAFT_DATA_MISSING', `nothing to recover: ${dir} contains no node data`);
}

function refusal(dir: string, problems: readonly string[], cause?: EraftError): EraftError {
  const text =
    `cannot recover ${dir}\n  why:  ${problems.join('; ')}\n` +
    '  do:   fix the problem, or use another surviving node or a backup. As a last resort, set force (--force); data that this directory lacks is then lost';
  return new EraftError(cause?.code ?? 'ERAFT_CONFIG', text, cause && { cause });
}
