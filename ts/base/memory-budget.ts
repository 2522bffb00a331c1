// A node's memory budget, the option `memoryBytes`: its default, and how caches and queues divide it.
//
// SAFETY: nodes with different budgets compute the same results.
// Why:    a share only decides what is cached, and when a request waits or fails with ERAFT_OVERLOADED before it is
//         proposed. A share that can refuse a request by its size admits the largest legal one (`LIMITS`).
// Tested: test/integration/embed/memory-budget.test.ts

import { totalmem } from 'node:os';
import { describeValue } from './bytes.js';
import { formatBytes } from './format.js';
import { assertSetting } from './known-options.js';
import { KiB, LIMITS, MiB } from './limits.js';
import { processMemoryLimit } from './process-limits.js';

export const MEMORY_BYTES_MIN = 256 * MiB;
/** An embedded store leaves most of the memory to its application. */
export const EMBEDDED_MEMORY_BYTES_MAX = 1024 * MiB;
/** The budget of a simulated node, which must not depend on the machine. */
export const SIMULATED_MEMORY_BYTES = 4096 * MiB;
/** A node's peak stays within this multiple of its budget. */
const PEAK_FACTOR = 1.25;
/** The `overhead` of a budget is a fixed size plus a fraction of the budget. */
const OVERHEAD = { fixedBytes: 80 * MiB, fraction: 1 / 8 };
/** A server's default budget. A limit is set for this process, whereas a machine may be shared with other programs. */
const DEFAULT_FRACTION = { ofLimit: 1 / 2, ofMachine: 1 / 8 };

/** The smallest shares that hold a frame of the maximum size, with a margin for what is charged beyond its bytes. */
const ONE_FRAME_MIB = (LIMITS.clientFrameBytesMax + 64 * KiB) / MiB;
const ONE_REDIS_FRAME_MIB = (LIMITS.redisFrameBytesMax + 1024 * KiB) / MiB;

/**
 * Each share is a percentage of the budget without the overhead, within limits in MiB. Above `max`, more memory does
 * not make a node faster. The read cache gets the rest. docs/reference/memory.md is generated from this table.
 */
export const MEMORY_SHARES = {
  // ---- Reserved for replication and apply
  /** Reserved: RocksDB's memtables, which hold applied writes until they are flushed. */
  memtables: { percent: 24, min: 32, max: 256 },
  /** Reserved: the newest log entries, which serve replication and apply. */
  logTail: { percent: 5, min: 8, max: 64 },
  /** Reserved: log entries that wait for the disk. */
  logQueue: { percent: 4, min: 8, max: 96 },
  /** Reserved: the send queues to other nodes. Each may use half of it. */
  peerQueues: { percent: 6, min: 16, max: 128 },
  /** Reserved: the results of applied commands. */
  applyResults: { percent: 1, min: 2, max: 16 },

  // ---- For clients
  /** The requests of WebSocket and HTTP clients, until they are answered. */
  requests: { percent: 5, min: ONE_REDIS_FRAME_MIB, max: 128 },
  /** Writes that wait for their commit. */
  writes: { percent: 3, min: ONE_FRAME_MIB, max: 64 },
  /** Reads and scans in progress. */
  reads: { percent: 2, min: ONE_FRAME_MIB, max: 64 },
  /** Reads that wait for a revision, or for their client to read earlier responses. */
  parkedReads: { percent: 1, min: ONE_FRAME_MIB, max: 64 },
  /** Requests that wait for the locks of a cross-shard transaction. */
  lockWaits: { percent: 1, min: ONE_FRAME_MIB, max: 64 },
  /** Requests that wait for a leader. */
  leaderWaits: { percent: 1, min: ONE_FRAME_MIB, max: 16 },
  /** Watches, and clients that wait for a lock. A watch counts once for each shard that it covers. */
  watches: { percent: 2, min: ONE_FRAME_MIB, max: 64 },
  /** Requests that were forwarded to another node. */
  forwardedRequests: { percent: 1, min: 1, max: 32 },
  /** Waiting watches that were forwarded to another node. */
  forwardedWatches: { percent: 1, min: 1, max: 16 },
  /** The results of reads from the disk. Reads for replication may exceed it. */
  diskReads: { percent: 2, min: 8, max: 64 },
  /** Responses that WebSocket and HTTP clients have not read. */
  responses: { percent: 4, min: 8, max: 64 },
  /** Unread responses to HTTP requests without credentials. */
  anonymousResponses: { percent: 1, min: 2, max: 16 },
  /** The requests, unread replies and subscriptions of Redis clients. */
  redis: { percent: 7, min: 8, max: 256 },
} as const;

/**
 * The sizes in bytes into which a budget is divided. They add up to it. `cache` includes RocksDB's indexes and filters.
 * `overhead` is what no limit counts: Node.js, the JavaScript heap with its young generation and garbage, sockets,
 * compactions, Redis scripts and scan cursors, the buffers of apply, and the allocator's free blocks.
 */
export type MemoryShares = Readonly<Record<keyof typeof MEMORY_SHARES | 'cache' | 'overhead', number>>;

export function memoryShares(memoryBytes: number): MemoryShares {
  const overhead = OVERHEAD.fixedBytes + Math.floor(OVERHEAD.fraction * memoryBytes);
  const available = memoryBytes - overhead;
  const shares = Object.entries(MEMORY_SHARES).map(([name, { percent, min, max }]) => {
    const bytes = Math.min(Math.max((available * percent) / 100, min * MiB), max * MiB);
    return [name, Math.floor(bytes / KiB) * KiB] as const;
  });
  const cache = shares.reduce((rest, [, bytes]) => rest - bytes, available);
  return { ...Object.fromEntries(shares), cache, overhead } as MemoryShares;
}

/** The shares that the listener threads divide among themselves. */
const LISTENER_SHARES = ['requests', 'responses', 'anonymousResponses', 'redis'] as const;
/** The `overhead` of one listener thread: its JavaScript heap, and its copies of the Redis scripts and scan cursors. */
const LISTENER_THREAD_BYTES = 64 * MiB;

/** Returns one listener thread's part of a share. It does not fall below the share's minimum by being divided. */
export function shareOfThread(name: (typeof LISTENER_SHARES)[number], totalBytes: number, threads: number): number {
  return Math.min(totalBytes, Math.max(Math.floor(totalBytes / threads), MEMORY_SHARES[name].min * MiB));
}

/** Returns the size of the read cache, which also pays for listener threads. It is negative if they do not fit. */
export function cacheBytesWithThreads(memoryBytes: number, threads: number): number {
  const shares = memoryShares(memoryBytes);
  if (threads === 0) return shares.cache;
  const excess = LISTENER_SHARES.map((name) => threads * shareOfThread(name, shares[name], threads) - shares[name]);
  return Math.floor(excess.reduce((rest, bytes) => rest - bytes, shares.cache - threads * LISTENER_THREAD_BYTES));
}

/** The memory of the machine, and the lower limit that a container or `ulimit -v` sets for this process, if any. */
export interface AvailableMemory {
  readonly machineBytes: number;
  readonly limitBytes: number | undefined;
}

function availableMemory(): AvailableMemory {
  const machineBytes = totalmem();
  const limitBytes = processMemoryLimit();
  return { machineBytes, limitBytes: limitBytes < machineBytes ? limitBytes : undefined };
}

/** Returns the default budget of a server, divided by `divisor`, for example among the nodes of a local cluster. */
export function defaultMemoryBytes(divisor = 1, { machineBytes, limitBytes } = availableMemory()): number {
  const total =
    limitBytes === undefined ? DEFAULT_FRACTION.ofMachine * machineBytes : DEFAULT_FRACTION.ofLimit * limitBytes;
  return Math.max(MEMORY_BYTES_MIN, Math.floor(total / divisor / MiB) * MiB);
}

/** Returns the default budget of an embedded store: half the default of a server, up to a maximum. */
export function embeddedMemoryBytes(available = availableMemory()): number {
  return Math.min(defaultMemoryBytes(2, available), EMBEDDED_MEMORY_BYTES_MAX);
}

/**
 * Returns a warning if the peak of a node with this budget may exceed the memory that the process can get.
 *
 * @throws EraftError ERAFT_CONFIG if the budget is below the minimum, or itself exceeds that memory.
 */
export function checkMemoryBytes(memoryBytes: number, available = availableMemory()): string | undefined {
  const minimum = formatBytes(MEMORY_BYTES_MIN);
  assertSetting(
    Number.isSafeInteger(memoryBytes) && memoryBytes >= MEMORY_BYTES_MIN,
    `memoryBytes is ${describeValue(memoryBytes)}, but must be an integer of at least ${MEMORY_BYTES_MIN} (${minimum})`,
  );
  const { machineBytes, limitBytes = machineBytes } = available;
  const peakBytes = PEAK_FACTOR * memoryBytes;
  if (peakBytes <= limitBytes) return undefined;
  const problem = `memoryBytes is ${formatBytes(memoryBytes)}, so the node can need ${formatBytes(peakBytes)}, but this process may use only ${formatBytes(limitBytes)} (set by the machine, the container or ulimit -v)`;
  const message = `${problem}. Raise that limit${memoryBytes > MEMORY_BYTES_MIN ? ', or lower memoryBytes' : ''}`;
  // A node with the smallest budget needs only half of it while its load is light.
  assertSetting(limitBytes >= (memoryBytes > MEMORY_BYTES_MIN ? memoryBytes : memoryBytes / 2), message);
  return message;
}
