import { randomBytes } from 'node:crypto';
import { totalmem } from 'node:os';
import { resolve } from 'node:path';
import { inspect } from 'node:util';
import { EraftError } from '../base/errors.js';
import { KiB, MiB } from '../base/limits.js';
import type { EngineOptions } from './native.js';

/** How log and store use memory and disk. Sizes in bytes. */
export interface StorageTuning {
  /** Of one log file: whole pages of 4096 bytes. Half of it must hold the largest record. Truncation frees whole files. */
  readonly segmentBytes: number;
  /** Log records kept in memory for replication and apply. */
  readonly tailBytes: number;
  /** One write to the log takes no further record beyond this: how long a vote may wait for records. */
  readonly frameBytesMax: number;
  /** Write the log past the page cache, where the file system can. */
  readonly directIo: boolean;
  /** So long the event loop and the log's thread look for work before they sleep, while it mostly comes that soon. 0: never. */
  readonly pollMicros: number;
  /** Memory for reads: three quarters for table blocks, the rest for values that were read lately. */
  readonly cacheBytes: number;
  /** Data in memory before it is flushed to a table; up to three of them exist. */
  readonly memtableBytes: number;
  readonly compression: 'lz4' | 'zstd' | 'none';
  /** Threads for reads that memory cannot answer. */
  readonly readThreads: number;
  /** A burst of log records up to this size may be applied on the JavaScript thread; 0: never. */
  readonly inlineBytesMax: number;
  /** Log bytes submitted and not yet on disk, above which submit refuses with ERAFT_OVERLOADED. */
  readonly queueBytesMax: number;
  /** Results not yet taken, above which apply waits. */
  readonly resultsBytesMax: number;
  /** Answers not yet taken, above which reads are answered with ERAFT_OVERLOADED. */
  readonly answersBytesMax: number;
  /** Applied log bytes after which the store is flushed, so that the log can be truncated. */
  readonly flushLogBytes: number;
  /** Pinned views of scans at once. */
  readonly viewsMax: number;
  /** After which an unused pinned view is released. */
  readonly viewIdleMs: number;
}

export const STORAGE_DEFAULTS: StorageTuning = {
  segmentBytes: 64 * MiB,
  tailBytes: 64 * MiB,
  frameBytesMax: 1 * MiB, // some 1 ms of a solid state disk
  directIo: true,
  pollMicros: 0,
  cacheBytes: 128 * MiB,
  memtableBytes: 64 * MiB,
  compression: 'lz4',
  readThreads: 2,
  inlineBytesMax: 64 * KiB,
  queueBytesMax: 64 * MiB,
  resultsBytesMax: 16 * MiB,
  answersBytesMax: 64 * MiB,
  flushLogBytes: 128 * MiB,
  viewsMax: 64,
  viewIdleMs: 600_000, // a view ends with its client; this is for those that forget a scan and live on
};

/** To sleep and to wake up again is much cheaper than to poll for longer. */
const POLL_MICROS_MAX = 10_000;

/** What a user has given. Whether sizes fit each other is the addon's to say. @throws EraftError ERAFT_CONFIG */
export function checkTuning(given: Optional<StorageTuning>): void {
  for (const [name, byDefault] of Object.entries(STORAGE_DEFAULTS)) {
    const value: unknown = Reflect.get(given, name) ?? byDefault;
    const refuse = (wanted: string): never => {
      throw new EraftError('ERAFT_CONFIG', `${name} is ${inspect(value)}: it must be ${wanted}`);
    };
    const isWhole = (most: number): boolean =>
      Number.isSafeInteger(value) && Number(value) >= 0 && Number(value) <= most;
    if (name === 'pollMicros' && !isWhole(POLL_MICROS_MAX)) refuse(`a whole number from 0 to ${POLL_MICROS_MAX}`);
    if (typeof byDefault === 'number' && !isWhole(Number.MAX_SAFE_INTEGER)) refuse('a whole number of at least 0');
    if (name === 'cacheBytes' && !isWhole(totalmem())) refuse(`no more than this machine's memory, ${totalmem()}`);
    if (typeof value !== typeof byDefault) refuse(`a ${typeof byDefault}`);
  }
}

type Optional<T> = { readonly [K in keyof T]?: T[K] | undefined };

export interface StorageOptions extends Optional<StorageTuning> {
  /** The data folder; created when absent. */
  readonly dir: string;
  /** 1 to 2^32 - 1. 0: whatever the folder holds; an empty one is refused with ERAFT_DATA_MISSING. */
  readonly replica: number;
  /** 16 hexadecimal digits, of a folder that is formatted. Default: random. */
  readonly uid?: string | undefined;
  /** 32 hexadecimal digits, the same for all who may begin a cluster together. '': whatever the folder holds, random when it is formatted (a store alone). */
  readonly founders: string;
  /** Called when there is something to poll, once until `poll`. Never keeps the process alive; never called when stepped. */
  readonly onProgress: () => void;
  /** 'stepped': no threads; everything happens in `step`. For simulation. Default 'threads'. */
  readonly mode?: 'threads' | 'stepped' | undefined;
  /** Name of an in-memory disk of this process, instead of the real one. For simulation. */
  readonly memory?: string | undefined;
  /** Refuse a folder that holds no store with ERAFT_DATA_MISSING, instead of beginning one there. Default false. */
  readonly mustExist?: boolean | undefined;
  /** This replica has others, or may get some: note each opening (`OpeningStore`). Default: as `repair`. */
  readonly noteOpenings?: boolean | undefined;
  /**
   * Open a folder whose log is damaged, instead of refusing it with ERAFT_DATA_DAMAGED. It comes with what stands before the
   * damage; the rest is set aside in the folder, and nothing is deleted. `GroupRecovery.damaged` then says what may be missing,
   * at this and every later opening, until `Storage.setRepaired`: such a replica may neither vote nor acknowledge. For a replica
   * with others that can give it everything back; one that is alone would lose what it has acknowledged. Default false.
   */
  readonly repair?: boolean | undefined;
  /** 64 hexadecimal digits of randomness, others at each opening. Default: from the operating system. */
  readonly entropy?: string | undefined;
}

/** Every option explicit, as the addon wants them. Nothing is repaired: the addon refuses what cannot be. */
export function engineOptions(o: StorageOptions): EngineOptions {
  const memory = o.memory ?? '';
  return {
    dir: memory === '' ? resolve(o.dir) : o.dir,
    replica: o.replica,
    uid: o.uid ?? '',
    founders: o.founders,
    entropy: o.entropy ?? randomBytes(32).toString('hex'),
    mode: o.mode ?? 'threads',
    memory,
    mustExist: o.mustExist ?? false,
    noteOpenings: o.noteOpenings ?? o.repair ?? false,
    repair: o.repair ?? false,
    ...tuning(o),
  };
}

function tuning(o: Optional<StorageTuning>): StorageTuning {
  const d = STORAGE_DEFAULTS;
  return {
    segmentBytes: o.segmentBytes ?? d.segmentBytes,
    tailBytes: o.tailBytes ?? d.tailBytes,
    frameBytesMax: o.frameBytesMax ?? d.frameBytesMax,
    directIo: o.directIo ?? d.directIo,
    pollMicros: o.pollMicros ?? d.pollMicros,
    cacheBytes: o.cacheBytes ?? d.cacheBytes,
    memtableBytes: o.memtableBytes ?? d.memtableBytes,
    compression: o.compression ?? d.compression,
    readThreads: o.readThreads ?? d.readThreads,
    inlineBytesMax: o.inlineBytesMax ?? d.inlineBytesMax,
    queueBytesMax: o.queueBytesMax ?? d.queueBytesMax,
    resultsBytesMax: o.resultsBytesMax ?? d.resultsBytesMax,
    answersBytesMax: o.answersBytesMax ?? d.answersBytesMax,
    flushLogBytes: o.flushLogBytes ?? d.flushLogBytes,
    viewsMax: o.viewsMax ?? d.viewsMax,
    viewIdleMs: o.viewIdleMs ?? d.viewIdleMs,
  };
}
