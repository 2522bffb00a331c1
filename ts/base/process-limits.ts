// The limits that the operating system sets for this process, on open files and on memory, and how a node divides them.
import { closeSync, openSync, readFileSync } from 'node:fs';
import { devNull, totalmem } from 'node:os';
import { EraftError } from './errors.js';
import { formatBytes } from './format.js';
import { KiB, MiB } from './limits.js';

/** Returns a number from a file in /proc/self. Undefined if there is no /proc, or if the value is `unlimited`. */
function readProcNumber(file: string, label: string): number | undefined {
  try {
    const digits = new RegExp(`^${label}\\s+(\\d+)`, 'm').exec(readFileSync(`/proc/self/${file}`, 'latin1'))?.[1];
    return digits === undefined ? undefined : Number(digits);
  } catch {
    return undefined;
  }
}

// ---- Open files

const OPEN_FILES_MIN = 256;
/** The descriptors for Node.js itself, the WAL, snapshots and established connections to peers. */
const FIXED_DESCRIPTORS = 96;

/** Returns the limit on open files. Infinite if it is unknown. */
export function openFilesLimit(): number {
  return readProcNumber('limits', 'Max open files') ?? Number.POSITIVE_INFINITY;
}

/** The most file descriptors that each of these parts of a node may hold. */
export interface DescriptorShares {
  /** RocksDB's table files. */
  readonly store: number;
  /** Connections to the peer port that have not completed the handshake. */
  readonly peerHandshakes: number;
  /** The connections of all client listeners together. */
  readonly clients: number;
}

/**
 * Divides the limit on open files, so that connections are refused before the storage lacks a descriptor. A quarter of
 * what remains for clients is left unassigned, for a long WAL, a large cluster and an embedding application.
 */
export function descriptorShares(limit = openFilesLimit()): DescriptorShares {
  const usable = Math.max(limit, OPEN_FILES_MIN);
  const store = Math.min(1024, Math.floor(usable / 4));
  const peerHandshakes = Math.min(64, Math.floor(usable / 16));
  return { store, peerHandshakes, clients: Math.floor((usable - FIXED_DESCRIPTORS - store - peerHandshakes) * 0.75) };
}

/** @throws EraftError ERAFT_CONFIG if the limit on open files is too low for a node. */
export function checkOpenFilesLimit(limit = openFilesLimit()): void {
  if (limit >= OPEN_FILES_MIN) return;
  throw new EraftError('ERAFT_CONFIG', {
    summary: `the limit on open files is ${limit}, but a node needs at least ${OPEN_FILES_MIN}`,
    advice: 'raise it, preferably to 65536: ulimit -n, LimitNOFILE in systemd, or --ulimit nofile in Docker',
  });
}

/**
 * Returns true if this process cannot open another file now. The storage engine reports that condition as a full disk,
 * so callers use this to name the real cause.
 */
export function isOutOfDescriptors(): boolean {
  try {
    closeSync(openSync(devNull, 'r'));
    return false;
  } catch (error) {
    return ['EMFILE', 'ENFILE'].includes((error as NodeJS.ErrnoException).code ?? '');
  }
}

// ---- Memory

/** The memory that a busy node needs besides its caches and queues: Node.js, its heap, and RocksDB's buffers. */
const BASE_MEMORY_BYTES = 128 * MiB;
/**
 * The memory of all memtables, as a multiple of `memtableBytes`. The keys and the change logs have one each. While
 * those two are being flushed, the next two can together grow about as large before RocksDB stalls writes.
 */
const MEMTABLES_FACTOR = 4;
/** The smallest memory limit that is enough for the defaults once they are scaled down. */
const RECOMMENDED_MEMORY_BYTES_MIN = 256 * MiB;
/** Below this memory limit, the defaults are scaled down. It covers all caches and queues being full at once. */
const FULL_DEFAULTS_MEMORY_BYTES = 1536 * MiB;

/**
 * The settings that bound a node's memory, each with the smallest default that it is scaled to. Most must hold two
 * frames or log entries of the maximum size. `segmentBytes` is included because recovery reads whole segments.
 */
const SCALED_DEFAULTS_MIN: Readonly<Record<string, number>> = {
  cacheBytes: 8 * MiB,
  memtableBytes: 8 * MiB,
  segmentBytes: 16 * MiB,
  tailBytes: 8 * MiB,
  queueBytesMax: 8 * MiB,
  resultsBytesMax: 8 * MiB,
  responsesBytesMax: 8 * MiB,
  proposalBytesMax: 8 * MiB,
  readBytesMax: 8 * MiB,
  waitingBytesMax: 8 * MiB,
  uncommittedBytesMax: 8 * MiB,
  inflightBytesMax: 8 * MiB,
  peerQueueBytesMax: 16 * MiB,
  bytesInFlightTotalMax: 8 * MiB,
  unreadBytesTotalMax: 8 * MiB,
  redisBytesTotalMax: 16 * MiB,
};

/**
 * Returns the memory that this process may use: the least of the machine's memory, its container's limit, and half of
 * the address space that `ulimit -v` leaves. The other half is for thread stacks and the allocator, which reserve much
 * more than they use.
 */
export function memoryLimitBytes(): number {
  const addressSpace = readProcNumber('limits', 'Max address space') ?? Number.POSITIVE_INFINITY;
  const unmapped = addressSpace - (readProcNumber('status', 'VmSize:') ?? 0) * KiB;
  // `constrainedMemory` returns zero or undefined if there is no limit.
  return Math.min(totalmem(), process.constrainedMemory() || Number.POSITIVE_INFINITY, Math.floor(unmapped / 2));
}

/**
 * Like `process.memoryUsage`, but returns no figures if the process has run out of file descriptors. Reading them needs
 * one, and such a node must still report its status.
 */
export function memoryUsage(): Partial<NodeJS.MemoryUsage> {
  try {
    return process.memoryUsage();
  } catch {
    return {};
  }
}

/** Returns whether the limit is so low that the defaults are scaled down. */
export function isMemoryScarce(limitBytes = memoryLimitBytes()): boolean {
  return limitBytes < FULL_DEFAULTS_MEMORY_BYTES;
}

/** Returns `defaults` with the settings that bound memory halved as often as is needed to fit `limitBytes`. */
export function fitToMemory<T extends object>(defaults: T, limitBytes = memoryLimitBytes()): T {
  if (!isMemoryScarce(limitBytes)) return defaults;
  const excess = (FULL_DEFAULTS_MEMORY_BYTES - BASE_MEMORY_BYTES) / Math.max(1, limitBytes - BASE_MEMORY_BYTES);
  const divisor = 2 ** Math.ceil(Math.log2(excess));
  const entries = Object.entries(defaults).map(([name, value]) => {
    const min = SCALED_DEFAULTS_MIN[name];
    return [name, min === undefined ? value : Math.min(value, Math.max(min, value / divisor))];
  });
  return Object.fromEntries(entries) as T;
}

/** The storage settings that decide how much memory a node fills in normal operation. */
type CacheSizes = Readonly<Record<'cacheBytes' | 'memtableBytes' | 'tailBytes', number>>;

/**
 * Returns a warning if a node with these settings may exceed the memory limit under load.
 *
 * @throws EraftError ERAFT_CONFIG if the limit is too low for any node, or for the cache alone.
 */
export function checkMemoryLimit(sizes: CacheSizes, limitBytes = memoryLimitBytes()): string | undefined {
  const { cacheBytes, memtableBytes, tailBytes } = sizes;
  const limit = `this process may use ${formatBytes(limitBytes)} of memory (set by the machine, the container or ulimit -v)`;
  const raise = `raise the limit to at least ${formatBytes(RECOMMENDED_MEMORY_BYTES_MIN)}`;
  if (limitBytes < BASE_MEMORY_BYTES)
    throw new EraftError('ERAFT_CONFIG', { summary: `${limit}, which is too little for a node`, advice: raise });
  if (cacheBytes > limitBytes)
    throw new EraftError('ERAFT_CONFIG', `cacheBytes is ${formatBytes(cacheBytes)}, but ${limit}`);
  if (limitBytes < RECOMMENDED_MEMORY_BYTES_MIN) return `${limit}, which a node can exceed under load; ${raise}`;
  const neededBytes = BASE_MEMORY_BYTES + cacheBytes + MEMTABLES_FACTOR * memtableBytes + tailBytes;
  if (neededBytes <= limitBytes) return undefined;
  return `${limit}, but can need ${formatBytes(neededBytes)}; lower cacheBytes, memtableBytes or tailBytes, or raise the limit`;
}
