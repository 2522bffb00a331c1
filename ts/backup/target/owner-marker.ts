// The owner marker of a backup location. A node that cannot find it is not looking at the same storage, for example
// because a shared directory is not mounted.
import { EraftError } from '../../base/errors.js';
import { type BackupObject, parseObjectName, sequenceRange } from './object-format.js';
import { type BackupTarget, NAME_PREFIX, namesWithPrefix } from './target.js';

const OWNER_PREFIX = `${NAME_PREFIX}owner.`;

export function writeOwnerMarker(target: BackupTarget, clusterId: string, signal?: AbortSignal): Promise<void> {
  return target.put(OWNER_PREFIX + clusterId, [Buffer.from(`${clusterId}\n`)], signal);
}

/**
 * Claims a location. Each cluster writes its marker before it looks for others, so of two that claim at once, at most
 * one succeeds.
 *
 * @throws {@link EraftError} `ERAFT_DATA_MISMATCH` if the location has a marker or backups of another cluster.
 */
export async function claimLocation(target: BackupTarget, clusterId: string, signal?: AbortSignal): Promise<void> {
  const findRival = async (): Promise<string | undefined> => {
    const owners = [(await oldestBackup(target, signal))?.clusterId ?? clusterId];
    for await (const page of target.list(namesWithPrefix(OWNER_PREFIX), signal))
      owners.push(...page.map(({ name }) => name.slice(OWNER_PREFIX.length)));
    return owners.find((id) => id !== clusterId);
  };
  let rival = await findRival();
  if (rival === undefined) {
    await writeOwnerMarker(target, clusterId, signal);
    rival = await findRival();
    if (rival === undefined) return;
    await target.delete(OWNER_PREFIX + clusterId, signal);
  }
  throw new EraftError(
    'ERAFT_DATA_MISMATCH',
    `${target.location} has files of cluster ${rival}, so it cannot hold the backups of cluster ${clusterId}. Give each cluster its own directory or prefix.`,
  );
}

export async function oldestBackup(target: BackupTarget, signal?: AbortSignal): Promise<BackupObject | undefined> {
  for await (const page of target.list(sequenceRange(), signal)) {
    const backup = page.map(parseObjectName).find((object) => object !== undefined);
    if (backup !== undefined) return backup;
  }
  return undefined;
}

export async function hasOwnerMarker(target: BackupTarget, clusterId: string, signal?: AbortSignal): Promise<boolean> {
  try {
    // Reading to the end lets the target reuse its connection.
    for await (const _ of target.get(OWNER_PREFIX + clusterId, signal));
    return true;
  } catch (error) {
    if (EraftError.is(error) && error.code === 'ERAFT_DATA_MISSING') return false;
    throw error;
  }
}

export function missingMarkerError({ location }: BackupTarget): EraftError {
  return new EraftError(
    'ERAFT_DATA_MISSING',
    `${location} lacks the file that was written there when backup was enabled. A directory must be shared by all nodes, and mounted. If it was emptied on purpose, run eraft backup enable again`,
  );
}
