// The interface to the storage behind a backup location. directory-target.ts and s3-target.ts implement it.
import { EraftError } from '../../base/errors.js';

export interface StoredObject {
  readonly name: string;
  readonly bytes: number;
}

/** Both bounds are exclusive. */
export interface NameRange {
  readonly after: string;
  readonly before: string;
}

/**
 * A flat collection of named objects, in which continuous backup stores its files.
 *
 * Every method fails with `ERAFT_IO` if the storage fails or is unreachable, with `ERAFT_DISK_FULL` if a directory is
 * full, and with `ERAFT_ABORTED` if `signal` is aborted. A full bucket gives `ERAFT_IO`. No error contains credentials.
 */
export interface BackupTarget {
  /** The directory or URL. It contains no credentials. */
  readonly location: string;
  /**
   * Stores an object durably and atomically: after a failure or a crash, it is complete or absent. An `EraftError` from
   * `bytes` is rethrown unchanged.
   */
  put(name: string, bytes: AsyncIterable<Uint8Array> | Iterable<Uint8Array>, signal?: AbortSignal): Promise<void>;
  /** Reads an object. Fails with `ERAFT_DATA_MISSING` if it does not exist. */
  get(name: string, signal?: AbortSignal): AsyncIterable<Uint8Array>;
  /**
   * Lists the complete objects whose names are in `range`, in the order of their names. Pages may be empty, and are
   * small enough to be processed in one turn of the event loop.
   */
  list(range: NameRange, signal?: AbortSignal): AsyncIterable<readonly StoredObject[]>;
  /** Deletes an object, if it exists. */
  delete(name: string, signal?: AbortSignal): Promise<void>;
  /** Frees the space of old uploads that a crash interrupted. At worst, it makes a stalled `put` fail. */
  discardAbandonedUploads(signal?: AbortSignal): Promise<void>;
}

/** The start of every object's name. Other files in the same location are never changed. */
export const NAME_PREFIX = 'eraft.';

export function namesWithPrefix(prefix: string): NameRange {
  return { after: prefix, before: `${prefix}~` };
}

export function throwIfAborted(signal: AbortSignal | undefined): void {
  if (signal?.aborted) throw new EraftError('ERAFT_ABORTED', 'the access to the backup location was aborted');
}

export function missingObjectError(location: string, name: string): EraftError {
  return new EraftError('ERAFT_DATA_MISSING', `${name} does not exist in ${location}. It may have just expired.`);
}
