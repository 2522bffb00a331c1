// The resource limits of a server. None is part of a wire or disk format. A connection is "paused" while the server
// does not read its requests.

import { assertSetting, type Overrides, withOverrides } from '../base/known-options.js';
import { KiB, LIMITS, MiB } from '../base/limits.js';
import type { Logger } from '../base/logger.js';
import { type MemoryShares, memoryShares, SIMULATED_MEMORY_BYTES, shareOfThread } from '../base/memory-budget.js';
import { descriptorShares, openFilesLimit } from '../base/process-limits.js';

/** Large enough for a URL with the longest key of the store, percent-encoded, in addition to ordinary headers. */
export const HEADER_BYTES_MAX = 32 * KiB;

/**
 * WebSocket clients are pinged, and disconnected after being silent for this long. uWebSockets.js requires a multiple
 * of 4, from 8 to 960.
 */
export const IDLE_SECONDS = 60;

/** While a pool is full, a client that holds a part of it must send or read `bytes` in each period. */
export const MINIMUM_RATE = { bytes: 128 * KiB, periodMs: 2_000 } as const;

/** An HTTP client must be fast enough to transfer all that it holds within this many periods of `MINIMUM_RATE`. */
const HOLD_PERIODS_MAX = 4;

/**
 * Returns the bytes that an HTTP client must transfer per period to keep `heldBytes` of a full pool. At `MINIMUM_RATE`
 * alone, it could keep a large body or response for minutes.
 */
export function progressToKeep(heldBytes: number): number {
  return Math.max(MINIMUM_RATE.bytes, Math.ceil(heldBytes / HOLD_PERIODS_MAX));
}

/** The queue of connections that a listener has not accepted yet. Linux lowers it to `net.core.somaxconn`. */
export const LISTEN_BACKLOG = 16_384;

const DEFAULT_CONNECTIONS_MAX = 16_384;
/** The default of `maxclients` in Redis. */
const REDIS_MAXCLIENTS = 10_000;

function defaultLimits(shares: MemoryShares, connectionsMax = DEFAULT_CONNECTIONS_MAX) {
  const redisConnectionsMax = Math.max(REDIS_MAXCLIENTS, connectionsMax);
  return {
    /** The limit on WebSocket connections. Further upgrade requests get HTTP 503. */
    connectionsMax,
    /**
     * The limit on the TCP connections of the WebSocket and HTTP port, including idle ones. A further connection
     * replaces the oldest one that has not authenticated, or is closed if there is none.
     */
    socketsMax: 2 * connectionsMax,
    redisConnectionsMax,
    /** The limit on the TCP connections of both ports together. The limit on open files may lower it. */
    socketsTotalMax: 2 * (connectionsMax + redisConnectionsMax),
    /**
     * The time that a new client has to send its first valid frame (`hello`) on a WebSocket connection, or to send AUTH
     * on a Redis connection that requires it.
     */
    handshakeMs: 5_000,
    /** The limit on one connection's unanswered frames, excluding watches. */
    framesInFlightMax: 4 * LIMITS.sessionWindow,
    /** The limit on one connection's watches. */
    watchesMax: 16_384,
    // The capacities of the pools. `MEMORY_SHARES` says what each holds.
    bytesInFlightTotalMax: shares.requests,
    unreadBytesTotalMax: shares.responses,
    anonymousBytesTotalMax: shares.anonymousResponses,
    redisBytesTotalMax: shares.redis,
    /** The server pauses a connection while its unread responses exceed this size. */
    pauseBytes: 4 * MiB,
    /** The server closes a connection whose unread responses exceed this size. */
    bufferedBytesMax: 64 * MiB,
    /** The server closes a paused connection whose queued requests exceed this size, two frames of the maximum size. */
    pausedBytesMax: 2 * LIMITS.redisFrameBytesMax,
    /**
     * A paused client must read at least 64 KiB in each period of this length, or it is disconnected. It is long,
     * because the kernel buffers megabytes and reports progress in large steps.
     */
    slowReaderMs: 30_000,
    /** The limit on concurrent HTTP scans and snapshot downloads. Further ones get status 429. */
    httpDownloadsMax: 32,
    /** An HTTP connection is closed if the client reads no part of a response for this long. */
    httpIdleMs: 30_000,
    /** The time allowed for the body of an HTTP request to arrive. It may wait for memory for as long again. */
    httpRequestMs: 60_000,
    /** How long the result of an HTTP write with an `Idempotency-Key` is kept. */
    idempotencyRetentionMs: 3_600_000,
    /** The size on disk of the cluster's table of `Idempotency-Key` results, of which one user can fill half. */
    idempotencyBytesMax: 512 * MiB,
    /** The longest time that `close` waits for requests in flight, except for running Redis commands. */
    drainMs: 5_000,
  };
}

export type ServerLimits = Readonly<ReturnType<typeof defaultLimits>>;

/** @throws EraftError ERAFT_CONFIG if a limit is invalid or conflicts with another one. */
export function resolveServerLimits(memoryBytes: number, overrides?: Overrides<ServerLimits>): ServerLimits {
  const limits = withOverrides(defaultLimits(memoryShares(memoryBytes), overrides?.connectionsMax), overrides);
  const frameBytesMax = LIMITS.redisFrameBytesMax;
  assertSetting(
    Math.min(limits.bytesInFlightTotalMax, limits.pausedBytesMax) >= frameBytesMax,
    `bytesInFlightTotalMax and pausedBytesMax must be at least ${frameBytesMax}, the maximum frame size`,
  );
  assertSetting(
    limits.socketsMax > limits.connectionsMax,
    'socketsMax must exceed connectionsMax, so that sockets remain for HTTP health checks',
  );
  assertSetting(
    limits.bufferedBytesMax >= limits.pauseBytes + frameBytesMax,
    `bufferedBytesMax must exceed pauseBytes by at least ${frameBytesMax}, the maximum frame size, so that a slow client is paused before it is disconnected`,
  );
  return limits;
}

export const DEFAULT_SERVER_LIMITS = resolveServerLimits(SIMULATED_MEMORY_BYTES);

/** With two ports, each may use this fraction of the descriptors, so that it cannot take all from the other. */
const PORT_FRACTION_MAX = 0.8;
/** WebSocket clients may use this fraction of their port's sockets. The rest remains for HTTP health checks. */
const WEBSOCKET_FRACTION_MAX = 0.9;
/** The default of `connectionsMax` is lowered without a warning, as long as this many connections remain. */
const EXPECTED_CONNECTIONS = 10_000;

/** Lowers the limits on connections to the file descriptors that are left for clients. */
export function fitToDescriptors(limits: ServerLimits, hasRedisPort: boolean, logger: Logger): ServerLimits {
  const { clients } = descriptorShares();
  const perPort = Math.floor(clients * (hasRedisPort ? PORT_FRACTION_MAX : 1));
  const isDefault = limits.connectionsMax === DEFAULT_CONNECTIONS_MAX;
  if (perPort < (isDefault ? EXPECTED_CONNECTIONS : limits.connectionsMax))
    logger.warn(
      `the limit of ${openFilesLimit()} open files allows only ${perPort} connections per port; raise ulimit -n`,
    );
  return {
    ...limits,
    connectionsMax: Math.min(limits.connectionsMax, Math.floor(perPort * WEBSOCKET_FRACTION_MAX)),
    socketsMax: Math.min(limits.socketsMax, perPort),
    redisConnectionsMax: Math.min(limits.redisConnectionsMax, perPort),
    socketsTotalMax: Math.min(limits.socketsTotalMax, clients),
  };
}

/** Returns the limits of one of several listener threads, each of which has its own pools of memory. */
export function limitsOfThread(limits: ServerLimits, threads: number): ServerLimits {
  return {
    ...limits,
    bytesInFlightTotalMax: shareOfThread('requests', limits.bytesInFlightTotalMax, threads),
    unreadBytesTotalMax: shareOfThread('responses', limits.unreadBytesTotalMax, threads),
    anonymousBytesTotalMax: shareOfThread('anonymousResponses', limits.anonymousBytesTotalMax, threads),
    redisBytesTotalMax: shareOfThread('redis', limits.redisBytesTotalMax, threads),
  };
}
