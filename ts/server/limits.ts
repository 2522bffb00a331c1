// The resource limits of a server. All are configurable, and none is part of a wire or disk format. A "frame" is one
// message of the binary WebSocket protocol. A connection is "paused" while the server does not read its requests.

import { assertSetting } from '../base/known-options.js';
import { LIMITS, MiB } from '../base/limits.js';

/** Large enough for a URL with the longest key of the store, percent-encoded, in addition to ordinary headers. */
export const HEADER_BYTES_MAX = 32 * 1024;

/** The resource limits of a server. Each is a positive integer. Sizes are in bytes. */
export interface ServerLimits {
  /** The limit on WebSocket connections. Further upgrade requests get HTTP 503. Default: 4,096. */
  readonly connectionsMax: number;
  /**
   * The limit on TCP connections, including idle ones. A further connection replaces the oldest one that has not
   * authenticated, or is closed if there is none. Default: 8,192.
   */
  readonly socketsMax: number;
  /**
   * The time that a new client has to send its first valid frame (`hello`) on a WebSocket connection, or to send AUTH
   * on a Redis connection that requires it. Default: 5,000 ms.
   */
  readonly handshakeMs: number;
  /**
   * The limit on one connection's unanswered request frames, excluding watches. Further frames fail with
   * ERAFT_OVERLOADED. Default: 1,024.
   */
  readonly framesInFlightMax: number;
  /** The limit on one connection's watches. Default: 16,384. */
  readonly watchesMax: number;
  /** The limit on the bytes of one connection's unanswered frames. Default: 64 MiB. */
  readonly bytesInFlightMax: number;
  /**
   * The limit on the bytes of unanswered frames of all connections together. It also covers partly received HTTP
   * bodies, and the frames that are queued on paused connections. Default: 128 MiB.
   */
  readonly bytesInFlightTotalMax: number;
  /**
   * The limit on the response bytes that clients have not yet read, over all connections. At the limit, the server
   * postpones large responses until clients have read more. HTTP clients without a token have a separate limit of the
   * same size, at which the oldest of their responses is aborted. Default: 64 MiB.
   */
  readonly unreadBytesTotalMax: number;
  /** The server pauses a connection while its unread responses exceed this size. Default: 4 MiB. */
  readonly pauseBytes: number;
  /** The server closes a connection whose unread responses exceed this size. Default: 64 MiB. */
  readonly bufferedBytesMax: number;
  /**
   * The limit on the request bytes that are queued on one paused connection. Beyond it, the server closes the
   * connection. Default: 8 MiB.
   */
  readonly pausedBytesMax: number;
  /**
   * A paused client must read at least 64 KiB in each period of this length, or it is disconnected. Default:
   * 30,000 ms.
   */
  readonly slowReaderMs: number;
  /** The limit on concurrent HTTP requests. Further requests get status 429. Default: 256. */
  readonly httpRequestsMax: number;
  /** The limit on concurrent HTTP scans and snapshot downloads, separate from `httpRequestsMax`. Default: 32. */
  readonly httpDownloadsMax: number;
  /** The limit on concurrent HTTP watches. Default: 4,096. */
  readonly httpWatchesMax: number;
  /**
   * The size limit of an HTTP transaction's JSON body. The body of a put is limited by the maximum value size instead.
   * Default: 4 MiB.
   */
  readonly httpBodyBytesMax: number;
  /** How long the result of an HTTP write with an `Idempotency-Key` is kept. Default: 3,600,000 ms (one hour). */
  readonly idempotencyRetentionMs: number;
  /**
   * The size of the cluster's table of `Idempotency-Key` results, of which one user can fill half. New keys that do not
   * fit get status 429. Default: 512 MiB.
   */
  readonly idempotencyBytesMax: number;
  /**
   * WebSocket clients are pinged, and disconnected after being silent for this long. uWebSockets.js requires a multiple
   * of 4, from 8 to 960. Default: 60 seconds.
   */
  readonly idleSeconds: number;
  /** An HTTP connection is closed if the client reads no part of a response for this long. Default: 30,000 ms. */
  readonly httpIdleMs: number;
  /** The time allowed from the headers of an HTTP request to the end of its body. Default: 60,000 ms. */
  readonly httpRequestMs: number;
  /** The limit on Redis connections. Default: 10,000. */
  readonly redisConnectionsMax: number;
  /**
   * The memory limit for the requests, unread replies and subscriptions of all Redis clients. When it is exceeded, the
   * connection that uses the most is closed. Default: 256 MiB.
   */
  readonly redisBytesTotalMax: number;
  /** The longest time that `close` waits for requests in flight. Default: 5,000 ms. */
  readonly drainMs: number;
}

export const DEFAULT_SERVER_LIMITS: ServerLimits = {
  connectionsMax: 4_096,
  socketsMax: 8_192,
  handshakeMs: 5_000,
  // Four times the number of unacknowledged write batches that one client session may have (LIMITS.sessionWindow).
  framesInFlightMax: 1_024,
  watchesMax: 16_384,
  bytesInFlightMax: 64 * MiB,
  bytesInFlightTotalMax: 128 * MiB,
  unreadBytesTotalMax: 64 * MiB,
  pauseBytes: 4 * MiB,
  bufferedBytesMax: 64 * MiB,
  pausedBytesMax: 8 * MiB, // two frames of the maximum size
  slowReaderMs: 30_000, // long, because the kernel buffers megabytes and reports progress in large steps
  httpRequestsMax: 256,
  httpDownloadsMax: 32,
  httpWatchesMax: 4_096,
  httpBodyBytesMax: 4 * MiB,
  idempotencyRetentionMs: 3_600_000,
  idempotencyBytesMax: 512 * MiB,
  idleSeconds: 60,
  httpIdleMs: 30_000,
  httpRequestMs: 60_000,
  redisConnectionsMax: 10_000,
  redisBytesTotalMax: 256 * MiB,
  drainMs: 5_000,
};

/** @throws EraftError ERAFT_CONFIG if a limit is invalid or conflicts with another one. */
export function validateServerLimits(limits: ServerLimits): void {
  for (const [name, value] of Object.entries(limits)) {
    assertSetting(Number.isSafeInteger(value) && value > 0, `${name} must be a positive integer, not ${value}`);
  }
  const frameBytesMax = LIMITS.clientFrameBytesMax;
  assertSetting(
    limits.bytesInFlightMax >= frameBytesMax,
    `bytesInFlightMax must be at least ${frameBytesMax}, the maximum frame size`,
  );
  assertSetting(
    limits.bytesInFlightTotalMax >= frameBytesMax,
    `bytesInFlightTotalMax must be at least ${frameBytesMax}, the maximum frame size`,
  );
  assertSetting(
    limits.socketsMax > limits.connectionsMax,
    'socketsMax must exceed connectionsMax, so that sockets remain for HTTP health checks',
  );
  assertSetting(
    limits.pausedBytesMax >= frameBytesMax,
    `pausedBytesMax must be at least ${frameBytesMax}, the maximum frame size`,
  );
  assertSetting(
    limits.bufferedBytesMax >= limits.pauseBytes + frameBytesMax,
    `bufferedBytesMax must exceed pauseBytes by at least ${frameBytesMax}, the maximum frame size, so that a slow client is paused before it is disconnected`,
  );
  assertSetting(
    limits.idleSeconds % 4 === 0 && limits.idleSeconds >= 8 && limits.idleSeconds <= 960,
    'idleSeconds must be a multiple of 4 between 8 and 960',
  );
}
