// Operations on whole files and data directories: inspection, restore from a backup, and unsafe recovery. The
// `Inspected*` types describe JSON that the Rust addon builds.
//
// In those types, `revision` is the last revision that was used, and `nextRevision` is the lowest that the next entry
// may use, normally `revision + 1`.
import { EraftError } from '../base/errors.js';
import { foreignFileError } from './foreign-files.js';
import { awaitNative, callNative, type EngineRecoverySource, type EngineSurvivingState, loadAddon } from './native.js';
import { type StorageOptions, toEngineOptions } from './options.js';

/** The state of one group in an inspected WAL. */
export interface InspectedLogGroup {
  readonly group: number;
  readonly term: number;
  readonly vote?: number;
  readonly commit: number;
  readonly compactedIndex: number;
  readonly compactedTerm: number;
  readonly lastIndex: number;
  readonly lastTerm: number;
  /** The log time of the last entry. */
  readonly lastTime: number;
  readonly nextRevision: number;
  /** The total size of the group's encoded entries. */
  readonly recordBytes: number;
  /** The saved Raft membership, hex-encoded in `conf`, and its log index. Both are absent if none was saved. */
  readonly confIndex?: number;
  readonly conf?: string;
}

export interface InspectedSnapshot {
  readonly kind: 'snapshot';
  readonly version: number;
  readonly id: string;
  readonly bootstrapId: string;
  /** The cluster id. Absent if the cluster had none yet. */
  readonly cluster?: string;
  readonly group: number;
  readonly index: number;
  readonly term: number;
  /** The log time of the entry at `index`. */
  readonly time: number;
  readonly revision: number;
  readonly nextRevision: number;
  /**
   * The group's key range [start, end), hex-encoded. `system` is true if the group holds cluster metadata instead of
   * user keys.
   */
  readonly start: string;
  readonly end: string;
  readonly system: boolean;
  /** As in `InspectedLogGroup`. */
  readonly confIndex?: number;
  readonly conf?: string;
  /** The size of the file. */
  readonly bytes: number;
  /** The number of data chunks, excluding the header and trailer. */
  readonly chunks: number;
  /** The number of stored RocksDB rows. It includes internal ones, such as sessions. */
  readonly rows: number;
  /** The size of the data chunks before compression. */
  readonly rawBytes: number;
  readonly keys: number;
  /** The number of client sessions. */
  readonly sessions: number;
  readonly largestValueBytes: number;
  /** Why this file is not a complete backup. Absent if it is. */
  readonly defect?: string;
  /** The Unix time at which the backup was made. Absent for a Raft snapshot. */
  readonly createdAtMs?: number;
  /** The node that made the backup file, and its incarnation at that time. */
  readonly origin?: { readonly node: number; readonly incarnation: string };
}

/** A backup file that holds the snapshots of several shards, in key order. */
export interface InspectedBackup {
  readonly kind: 'backup';
  readonly snapshots: readonly InspectedSnapshot[];
  /** Why the backup is not complete. Absent if it is. */
  readonly defect?: string | undefined;
}

export interface InspectedLog {
  readonly kind: 'log';
  readonly segments: number;
  readonly bytes: number;
  readonly groups: readonly InspectedLogGroup[];
}

/** The flushed state of one group in the store, as of the log entry at `index`. Later entries are only in the WAL. */
export interface InspectedStoreGroup {
  readonly group: number;
  readonly index: number;
  readonly term: number;
  readonly revision: number;
  /** The cluster id. Absent if the cluster has none yet. */
  readonly cluster?: string;
  /**
   * The group's key range [start, end), hex-encoded. `system` is true if the group holds cluster metadata instead of
   * user keys.
   */
  readonly start: string;
  readonly end: string;
  readonly system: boolean;
  readonly keys: number;
  readonly sessions: number;
  readonly bytes: number;
}

export interface InspectedDataDir {
  readonly kind: 'data';
  readonly bootstrapId: string;
  readonly nodeId: number;
  readonly directoryId: string;
  /** True if the node has never voted or acknowledged an entry. */
  readonly uninitialized: boolean;
  /** The id of the snapshot from which the directory was restored. Absent if the directory started empty. */
  readonly backup?: string;
  /** Absent if the log is missing or corrupt. */
  readonly log?: InspectedLog;
  /** The reason why a start would fail with `ERAFT_LOG_LOST`. */
  readonly logLoss?: string;
  /** Null if the store has never been flushed. */
  readonly store: readonly InspectedStoreGroup[] | null;
}

export type InspectionResult = InspectedSnapshot | InspectedBackup | InspectedLog | InspectedDataDir;

/**
 * Returns the snapshots in a backup, and its `defect` if it is incomplete.
 *
 * @throws {@link EraftError} `ERAFT_CONFIG` if `path` is not a backup.
 */
export async function inspectBackup(path: string): Promise<Omit<InspectedBackup, 'kind'>> {
  const result = await inspectFiles(path);
  if (result.kind === 'backup') return result;
  if (result.kind === 'snapshot') return { snapshots: [result], defect: result.defect };
  throw new EraftError('ERAFT_CONFIG', `${path} is not a backup`);
}

/**
 * Reads and verifies a backup, a snapshot, a WAL directory or a data directory, and describes its contents. It runs on
 * another thread and changes nothing. If the directory is in use, data that is being written may appear corrupt.
 *
 * @throws {@link EraftError} `ERAFT_DATA_DAMAGED` with the location of the corruption, `ERAFT_DATA_VERSION`,
 *   `ERAFT_IO`, or `ERAFT_CONFIG` if the path is none of these kinds.
 */
export async function inspectFiles(path: string): Promise<InspectionResult> {
  const json = await awaitNative(() => loadAddon().Engine.inspectFiles(path)).catch(async (error) => {
    if (!EraftError.is(error) || error.code !== 'ERAFT_DATA_DAMAGED') throw error;
    // The file may be intact, but in another format.
    throw (await foreignFileError(path)) ?? error;
  });
  return JSON.parse(json) as InspectionResult;
}

export interface RestoreChainOptions {
  /** The incremental backups to apply after the full one, oldest first. */
  readonly increments?: readonly string[];
  /** Leaves out the keys of distributed locks, and their wait queues. */
  readonly dropLocks?: boolean;
}

/**
 * Reads and verifies a full backup and the incremental backups after it, oldest first. Runs on another thread.
 *
 * @throws {@link EraftError} `ERAFT_DATA_DAMAGED` if a file is damaged, truncated, out of order or from another
 *   cluster; `ERAFT_DATA_VERSION` or `ERAFT_IO`.
 */
export async function verifyChain(full: string, increments: readonly string[]): Promise<void> {
  await awaitNative(() => loadAddon().Engine.verifyChain(full, [...increments]));
}

/**
 * Restores the backup `file` into an absent or empty data directory, for one node of a new cluster with the membership
 * `conf`. Revisions and log indexes continue from the backup.
 *
 * The directory must later be opened with the same `options.bootstrapId`, which identifies the new cluster. The node
 * combines that id with the backup's id when it connects to peers, so all nodes of the new cluster must be restored
 * from the same files, and with the same `keepRemainingTtls`. If that is true, keys get the time that they had left in
 * the backup. Otherwise they keep their deadlines.
 *
 * After a crash, the directory is empty, fully restored, or rejected when it is opened.
 *
 * @throws {@link EraftError} `ERAFT_DATA_DAMAGED` or `ERAFT_DATA_VERSION` for an unusable file, or `ERAFT_CONFIG` for a
 *   non-empty directory; nothing has changed in these cases. After `ERAFT_IO` or `ERAFT_DISK_FULL`, empty the directory
 *   and retry.
 */
export async function restoreDataDir(
  file: string,
  conf: Uint8Array,
  options: Omit<StorageOptions, 'onProgress'>,
  keepRemainingTtls = false,
  { increments = [], dropLocks = false }: RestoreChainOptions = {},
): Promise<void> {
  await awaitNative(() =>
    loadAddon().Engine.restore(file, conf, toEngineOptions(options), keepRemainingTtls, [...increments], dropLocks),
  );
}

/** The state that a replica reaches by applying all entries that it can, committed or not. */
export type SurvivingState = Readonly<EngineSurvivingState>;

/**
 * Keeps nodes from starting in a data directory until `release` is called. The directory is not changed.
 *
 * @throws {@link EraftError} `ERAFT_DATA_LOCKED` or `ERAFT_IO`; `ERAFT_DATA_MISSING`, `ERAFT_DATA_DAMAGED` or
 *   `ERAFT_DATA_VERSION` unless it has a valid identity file.
 */
export function lockDataDir(dir: string): { release(): void } {
  return callNative(() => new (loadAddon().DirectoryLock)(dir));
}

/**
 * Returns the state of each replica that has one, and whose rows can all be read. It reads them on another thread.
 *
 * @param storageToken - The `token` of a `Storage`, which must be a disposable copy of a data directory.
 */
export function survivingStates(storageToken: number): Promise<SurvivingState[]> {
  return awaitNative(() => loadAddon().survivingStates(storageToken));
}

/**
 * Performs unsafe recovery: replaces the contents of `dir`, which the caller has locked, by those of a new cluster with
 * the membership `conf`. Its revisions exceed `lastRevision`.
 *
 * @param sources - The meta group's own rows, followed by disjoint key ranges. The first source of each group decides
 *   the transactions that this group coordinates.
 * @param options - `directoryId` is the id that the directory gets.
 * @returns The path at which the old contents are kept.
 * @throws {@link EraftError} `ERAFT_CONFIG`, `ERAFT_DATA_DAMAGED`, `ERAFT_CANNOT_APPLY`, `ERAFT_IO` or
 *   `ERAFT_DISK_FULL`. The next start then finds either all of the old contents or all of the new ones.
 */
export async function recoverDataDir(
  sources: EngineRecoverySource[],
  lastRevision: number,
  conf: Uint8Array,
  options: { readonly dir: string; readonly directoryId: string },
): Promise<string> {
  return awaitNative(() => loadAddon().recoverDataDir(sources, lastRevision, conf, toEngineOptions(options)));
}
