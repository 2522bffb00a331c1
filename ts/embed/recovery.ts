// A cluster has lost the majority of its voters for good: what one survivor has becomes the beginning of a new one.
import { randomBytes } from 'node:crypto';
import { EraftError } from '../base/errors.js';
import { infoOf, whyNotIn } from '../base/feature-level.js';
import { demandKnownOptions } from '../base/known-options.js';
import { BUILD } from '../base/version.js';
import { encodeGroupConf, type GroupConf, ROLE } from '../proto/group-conf.js';
import { openStorage, recoverFolder, type Storage } from '../storage/index.js';
import { type Holdings, holdingsOf } from './holdings.js';
import { shardsIn } from './surviving-shards.js';
import { forgetLook, lastWrite, type Survivor, survey } from './survivor.js';

export interface RecoverOptions {
  /** The data folder of the survivor, which must have stopped. */
  readonly dir: string;
  /** Sees what is there, and says whether to go on. With false, nothing is changed. */
  readonly confirm: (survivor: Survivor) => boolean | Promise<boolean>;
  /** Go on in spite of `Survivor.problems`, and with what is left of a damaged log. Default false. */
  readonly force?: boolean | undefined;
  /** Only show what is there: `confirm` is called, in spite of any problems, and its answer does not matter. Default false. */
  readonly dryRun?: boolean | undefined;
}

const GROUP = 1;

/** See `Store.recover`. */
export async function recover(options: RecoverOptions): Promise<string | null> {
  demandKnownOptions('Store.recover', options, '', { '': ['dir', 'confirm', 'force', 'dryRun'] });
  const { dir, confirm, force = false, dryRun = false } = options;
  if (typeof dir !== 'string' || dir === '') throw new TypeError('dir must be the path of the data folder');
  if (typeof confirm !== 'function') throw new TypeError('confirm must be a function that says whether to go on');
  const written = await lastWrite(dir);
  const storage = await openSurvivor(dir, force && !dryRun);
  let kept: string | null = null;
  try {
    const group = storage.groups().find((each) => each.group === GROUP);
    if (group === undefined) throw nothingIn(dir);
    const holdings = holdingsOf(group, storage.snapshots.latest(GROUP), storage.identity.replica);
    const held = shardsIn(storage);
    if (holdings.lastIndex === 0 || held.shards.length === 0) throw nothingIn(dir);
    const objection = whyNotIn(holdings.conf.level, infoOf(BUILD));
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

/** Whoever opens the folder first does it: this process, unless a service manager has started the replica meanwhile. */
async function putInPlace(dir: string): Promise<void> {
  try {
    await (await openSurvivor(dir, false)).close();
  } catch (error) {
    if (!EraftError.is(error) || error.code !== 'ERAFT_DATA_LOCKED') throw error;
  }
}

/** Returns where the old data are kept. */
function begin(
  { token, identity }: Storage,
  dir: string,
  { conf }: Holdings,
  snapshots: readonly string[],
): Promise<string> {
  const uid = randomBytes(8).toString('hex');
  return recoverFolder(token, snapshots, encodeGroupConf(alone(conf, identity.replica, uid)), { dir, uid });
}

/** The members of the new cluster: this replica. Those who join it vote until there are as many voters as before. */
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
  const options = { dir, replica: 0, founders: '', mustExist: true, noteOpenings: true, repair };
  try {
    return await openStorage({ ...options, onProgress: () => undefined });
  } catch (error) {
    if (!EraftError.is(error)) throw error;
    if (error.code === 'ERAFT_DATA_MISSING') throw nothingIn(dir);
    if (error.code === 'ERAFT_DATA_DAMAGED' && !repair) throw refusal(dir, ['it is damaged'], error);
    throw error;
  }
}

function nothingIn(dir: string): EraftError {
  return new EraftError('ERAFT_DATA_MISSING', `there is nothing to recover in ${dir}: it holds no data of a replica`);
}

function refusal(dir: string, problems: readonly string[], cause?: EraftError): EraftError {
  const text =
    `cannot recover ${dir}\n  why:  ${problems.join('; ')}\n` +
    '  do:   change that, or use another survivor, or a backup. If nothing helps, add force (--force): what this folder lacks is lost';
  return new EraftError(cause?.code ?? 'ERAFT_CONFIG', text, cause && { cause });
}
