import { randomBytes } from 'node:crypto';
import { totalmem } from 'node:os';
import { resolve } from 'node:path';
import { inspect } from 'node:util';
import { EraftError } from '../base/errors.js';
import { KiB, MiB } from '../base/limits.js';
import { descriptorShares } from '../base/process-limits.js';
import type { EngineOptions } from './native.js';

/**
 * Settings for the memory and disk use of the WAL and of the RocksDB database. Sizes are in bytes. A *record* is an
 * encoded log entry. Some defaults are smaller for a *shared directory*, in which one process runs the node and other
 * local processes connect to it. With less than 1.5 GiB of memory, the defaults that bound memory are scaled down.
 */
export interface StorageTuning {
  /**
   * The size of a WAL segment file: a multiple of 4096, and at least twice the largest record. Log compaction deletes
   * whole segments. Default: 64 MiB, or the minimum of about 8 MiB for a shared directory.
   */
  readonly segmentBytes: number;
  /**
   * The size of the in-memory cache of the log's tail (its newest records), which serves replication and apply.
   * Default: 64 MiB.
   */
  readonly tailBytes: number;
  /**
   * The size at which a WAL write (a frame) stops taking further log entries. It bounds how long a vote waits behind
   * other writes. Default: 1 MiB.
   */
  readonly frameBytesMax: number;
  /** Whether to write the WAL with direct I/O, if the file system supports it. Default: true. */
  readonly directIo: boolean;
  /**
   * How long the event loop and the WAL thread busy-poll before they sleep, in microseconds. They do so only while work
   * usually arrives within that time. Default: 0, which disables busy polling.
   */
  readonly pollMicros: number;
  /**
   * The size of the read caches: three quarters for RocksDB's block cache, and the rest for recently read values.
   * Default: 128 MiB.
   */
  readonly cacheBytes: number;
  /** The size of a RocksDB memtable. All memtables together can use about four times as much. Default: 64 MiB. */
  readonly memtableBytes: number;
  /** The compression of RocksDB's table files. Default: 'lz4'. */
  readonly compression: 'lz4' | 'zstd' | 'none';
  /** The number of threads for reads that miss the caches, from 1 to 64. Default: 2. */
  readonly readThreads: number;
  /**
   * Committed entries up to this total size are applied inline, that is, synchronously on the JavaScript thread. Larger
   * amounts are applied on a background thread. With zero, all are applied in the background. Default: 64 KiB.
   */
  readonly inlineBytesMax: number;
  /**
   * The maximum size of the records that are queued for the WAL. Beyond it, writes fail with `ERAFT_OVERLOADED`.
   * Default: 64 MiB.
   */
  readonly queueBytesMax: number;
  /**
   * The maximum size of the results of committed commands that the JavaScript thread has not yet collected. Beyond it,
   * apply pauses. Default: 16 MiB.
   */
  readonly resultsBytesMax: number;
  /**
   * The maximum size of the responses to background reads that the JavaScript thread has not yet collected. Beyond it,
   * reads fail with `ERAFT_OVERLOADED`. Default: 64 MiB.
   */
  readonly responsesBytesMax: number;
  /**
   * RocksDB is flushed after this many log bytes were applied, so that the log can be compacted. Expensive commands
   * count as more than their size, which bounds the replay after a crash. Default: 128 MiB, or 1 MiB for a shared
   * directory.
   */
  readonly flushLogBytes: number;
  /** The maximum number of RocksDB snapshots that scans may hold at a time. Default: 64. */
  readonly readSnapshotsMax: number;
  /** The time in milliseconds after which a scan's unused RocksDB snapshot is released. Default: 10 minutes. */
  readonly readSnapshotIdleMs: number;
}

export const STORAGE_DEFAULTS: StorageTuning = {
  segmentBytes: 64 * MiB,
  tailBytes: 64 * MiB,
  frameBytesMax: 1 * MiB, // About 1 ms on an SSD.
  directIo: true,
  pollMicros: 0,
  cacheBytes: 128 * MiB,
  memtableBytes: 64 * MiB,
  compression: 'lz4',
  readThreads: 2,
  inlineBytesMax: 64 * KiB,
  queueBytesMax: 64 * MiB,
  resultsBytesMax: 16 * MiB,
  responsesBytesMax: 64 * MiB,
  flushLogBytes: 128 * MiB,
  readSnapshotsMax: 64,
  readSnapshotIdleMs: 600_000, // Only for scans abandoned by a live client; a disconnect releases them earlier.
};

/** For longer waits, sleeping and waking up is much cheaper than polling. */
const POLL_MICROS_MAX = 10_000;

/**
 * Checks the type and range of each setting. The native addon checks that the sizes are consistent with each other.
 *
 * @throws {@link EraftError} `ERAFT_CONFIG` for an invalid setting.
 */
export function validateTuning(tuning: Optional<StorageTuning>): void {
  for (const [name, defaultValue] of Object.entries(STORAGE_DEFAULTS)) {
    const value: unknown = Reflect.get(tuning, name) ?? defaultValue;
    const fail = (expected: string): never => {
      throw new EraftError('ERAFT_CONFIG', `${name} is ${inspect(value)}: it must be ${expected}`);
    };
    const isIntegerUpTo = (max: number): boolean =>
      Number.isSafeInteger(value) && Number(value) >= 0 && Number(value) <= max;
    if (name === 'pollMicros' && !isIntegerUpTo(POLL_MICROS_MAX)) fail(`an integer from 0 to ${POLL_MICROS_MAX}`);
    if (typeof defaultValue === 'number' && !isIntegerUpTo(Number.MAX_SAFE_INTEGER)) fail('a non-negative integer');
    if (name === 'cacheBytes' && !isIntegerUpTo(totalmem()))
      fail(`at most this machine's memory (${totalmem()} bytes)`);
    if (typeof value !== typeof defaultValue) fail(`a ${typeof defaultValue}`);
  }
}

type Optional<T> = { readonly [K in keyof T]?: T[K] | undefined };

export interface StorageOptions extends Optional<StorageTuning> {
  /** The data directory. It is created if it does not exist. */
  readonly dir: string;
  /**
   * The node id, from 1 to 2^32 - 1. Zero accepts the id stored in the directory, and an empty directory then fails
   * with `ERAFT_DATA_MISSING`.
   */
  readonly nodeId: number;
  /**
   * The directory id, which distinguishes this data directory from any other with the same node id, as 16 hex digits.
   * Used only if the directory is new. Default: random.
   */
  readonly directoryId?: string | undefined;
  /**
   * A hash of the cluster's name and initial node ids, as 32 hex digits, like etcd's initial cluster token. '' accepts
   * the stored id, or generates a random one for a new single-node store.
   */
  readonly bootstrapId: string;
  /**
   * Called when `Storage.poll` has something new to report, at most once until the next `poll`. It does not keep the
   * process alive, and is never called in stepped mode.
   */
  readonly onProgress: () => void;
  /**
   * In 'stepped' mode, for the simulator, there are no background threads, and their work happens in `Storage.step`.
   * Default: 'threads'.
   */
  readonly mode?: 'threads' | 'stepped' | undefined;
  /** The name of an in-memory disk to use instead of the file system, for the simulator. */
  readonly memoryDisk?: string | undefined;
  /** Whether to fail with `ERAFT_DATA_MISSING` instead of creating a new store. Default: false. */
  readonly mustExist?: boolean | undefined;
  /**
   * Whether to record a random id for each start (an incarnation), so that peers can detect that the directory was
   * replaced by an older copy. Needed if the node has or may get peers. Default: true if `repair` is enabled, because
   * `repair` implies that the node has peers.
   */
  readonly trackIncarnations?: boolean | undefined;
  /**
   * Whether to open a directory with a corrupt WAL, instead of failing with `ERAFT_DATA_DAMAGED`. Default: false.
   *
   * The log is recovered up to the corruption. The remainder is set aside in the directory, and nothing is deleted.
   * `GroupRecovery.damaged` describes what may be missing. It is reported on every start until `Storage.setRepaired` is
   * called. Until then, the replica must neither vote nor acknowledge entries.
   *
   * Use this only if peers can resend the lost entries: a single node would lose acknowledged writes.
   */
  readonly repair?: boolean | undefined;
  /**
   * Random bytes, as 64 hex digits, from which the storage engine derives new ids and the salt that tells current WAL
   * frames from stale ones. They must differ on each start. Default: from the operating system.
   */
  readonly entropy?: string | undefined;
}

/**
 * Fills in the defaults, because the addon requires every option. Invalid values are passed on for the addon to reject.
 */
export function toEngineOptions(options: Omit<StorageOptions, 'onProgress'>): EngineOptions {
  const memoryDisk = options.memoryDisk ?? '';
  return {
    dir: memoryDisk === '' ? resolve(options.dir) : options.dir,
    nodeId: options.nodeId,
    directoryId: options.directoryId ?? '',
    bootstrapId: options.bootstrapId,
    entropy: options.entropy ?? randomBytes(32).toString('hex'),
    mode: options.mode ?? 'threads',
    memoryDisk,
    mustExist: options.mustExist ?? false,
    trackIncarnations: options.trackIncarnations ?? options.repair ?? false,
    repair: options.repair ?? false,
    // The simulator's in-memory disks use no descriptors, and must not depend on the machine.
    storeFilesMax: descriptorShares(memoryDisk === '' ? undefined : Number.POSITIVE_INFINITY).store,
    ...withDefaultTuning(options),
  };
}

function withDefaultTuning(options: Optional<StorageTuning>): StorageTuning {
  const entries = Object.entries(STORAGE_DEFAULTS).map(([name, value]) => [name, Reflect.get(options, name) ?? value]);
  return Object.fromEntries(entries) as StorageTuning;
}
