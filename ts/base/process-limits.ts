// The limits that the operating system sets for this process, on open files and on memory.
import { closeSync, openSync, readFileSync } from 'node:fs';
import { devNull, totalmem } from 'node:os';
import { EraftError } from './errors.js';
import { KiB } from './limits.js';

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
/** These shares are fractions of the limit, up to a number of descriptors. */
const STORE_SHARE = { fraction: 1 / 4, max: 1024 };
const HANDSHAKE_SHARE = { fraction: 1 / 16, max: 64 };
/** Clients get this much of what remains. The rest is for a long WAL, a large cluster and an embedding application. */
const CLIENT_FRACTION = 0.75;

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

/** Divides the limit on open files, so that connections are refused before the storage lacks a descriptor. */
export function descriptorShares(limit = openFilesLimit()): DescriptorShares {
  const usable = Math.max(limit, OPEN_FILES_MIN);
  const store = Math.min(STORE_SHARE.max, Math.floor(usable * STORE_SHARE.fraction));
  const peerHandshakes = Math.min(HANDSHAKE_SHARE.max, Math.floor(usable * HANDSHAKE_SHARE.fraction));
  return {
    store,
    peerHandshakes,
    clients: Math.floor((usable - FIXED_DESCRIPTORS - store - peerHandshakes) * CLIENT_FRACTION),
  };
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

/**
 * Returns the lesser of the container's memory limit and half of the address space that `ulimit -v` leaves. The other
 * half is for thread stacks and the allocator, which reserve much more than they use. Infinite if there is neither.
 */
export function processMemoryLimit(): number {
  const addressSpace = readProcNumber('limits', 'Max address space') ?? Number.POSITIVE_INFINITY;
  const unmapped = addressSpace - (readProcNumber('status', 'VmSize:') ?? 0) * KiB;
  // `constrainedMemory` returns zero or undefined if there is no limit.
  return Math.min(process.constrainedMemory() || Number.POSITIVE_INFINITY, Math.floor(unmapped / 2));
}

/** Returns the resident memory at which the kernel kills this process at the latest. */
export function residentMemoryLimit(): number {
  return Math.min(process.constrainedMemory() || Number.POSITIVE_INFINITY, totalmem());
}

/**
 * Like `process.memoryUsage`, but returns no figures if the process has run out of file descriptors. Reading the
 * figures needs a descriptor, and a node that has none must still report its status.
 */
export function memoryUsage(): Partial<NodeJS.MemoryUsage> {
  try {
    return process.memoryUsage();
  } catch {
    return {};
  }
}
