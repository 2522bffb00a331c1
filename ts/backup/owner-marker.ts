// The owner marker of a backup location. A node that cannot find it is not looking at the same storage, for example
// because a shared directory is not mounted.
import { EraftError } from '../base/errors.js';
import { type BackupTarget, NAME_PREFIX } from './target.js';

export const OWNER_PREFIX = `${NAME_PREFIX}owner.`;

export function writeOwnerMarker(target: BackupTarget, clusterId: string, signal?: AbortSignal): Promise<void> {
  return target.put(OWNER_PREFIX + clusterId, [Buffer.from(`${clusterId}\n`)], signal);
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
