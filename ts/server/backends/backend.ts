// The HTTP backend interface: the minimum that the server needs from an HTTP and WebSocket library.
//
// There are two implementations, uWebSockets.js (backends/uws.ts) and node:http with ws (backends/ws.ts), and
// test/integration/server/backend-http.test.ts runs against both. Neither interprets requests: they pass them to the
// BackendHandlers that listeners.ts supplies.

import type { Holder } from '../../base/pool.js';
import type { TlsContext } from '../../tls/tls.js';
import type { SocketCount } from '../common/shared-counts.js';
import type { ServerLimits } from '../limits.js';
import type { RequestPool } from '../pools.js';

export type BackendKind = 'uws' | 'ws';

export interface BackendOptions {
  readonly host: string;
  /** Zero lets the system choose a port; see `HttpBackend.port`. */
  readonly port: number;
  /** True on a listener thread. `host` is then an IP address, and other threads listen on the same port. */
  readonly isPortShared?: boolean;
  readonly tls?: TlsContext | undefined;
  readonly sockets: SocketCount;
  /** The path that accepts WebSocket connections. */
  readonly webSocketPath: string;
  /**
   * The limit on one WebSocket message. A larger one closes the connection. The client sees close code 1009
   * (too big) with `ws`, and 1006 (abnormal closure) with `uws`.
   */
  readonly frameBytesMax: number;
  /**
   * A backend enforces `bufferedBytesMax`, `pausedBytesMax` and the idle and request timeouts. With `ws`,
   * `httpIdleMs` is also the keep-alive timeout. uWebSockets.js has a fixed one of 8 to 12 s.
   */
  readonly limits: ServerLimits;
  /**
   * The thread's memory limit for requests. Partly received bodies and the queued frames of paused connections count
   * against it.
   */
  readonly requestMemory: RequestPool;
}

/** An HTTP request whose headers have arrived. The backend has already rejected conflicting Content-Length headers. */
export interface BackendRequest {
  /** The client's address, or an empty string if it has disconnected. Valid until the response has ended. */
  readonly remote?: string;
  /** In upper case. */
  readonly method: string;
  /** The path as sent: percent-encoded, without the query string. */
  readonly path: string;
  /** The query string without the question mark, or an empty string. */
  readonly query: string;
  /** The common name of the client's verified certificate. Only `ws` can read one. */
  readonly certificate?: string | undefined;
  /**
   * The handler sets this, before it returns, if the credentials are valid or the API requires none. That exempts the
   * request from the limits on clients without a token. `ws` also exempts the later requests of its connection.
   */
  isAuthenticated?: boolean;
  /** Returns the header with this lower-case name, or an empty string if it is absent. */
  header(name: string): string;
  /**
   * Reads the whole body into a buffer that the caller owns. Call it at most once, before `onRequest` returns or
   * awaits. If it is never called, the backend reads and discards the body, because closing the socket early could lose
   * the response. A large body waits for room in `requestMemory`, in the queue of its `user`.
   *
   * @throws EraftError ERAFT_FRAME_TOO_LARGE if the body exceeds `bytesMax`; ERAFT_OVERLOADED if it cannot wait
   *   any longer; ERAFT_ABORTED if the client disconnects first.
   * @throws HttpProblem REQUEST_TOO_SLOW if the body does not arrive within `httpRequestMs`, or at `MINIMUM_RATE`.
   */
  body(bytesMax: number, user?: Holder): Promise<Uint8Array>;
}

/** The parts of a WebSocket upgrade request that authentication needs. */
export type UpgradeRequest = Pick<BackendRequest, 'header' | 'remote' | 'certificate'>;

/** The HTTP response that rejects a WebSocket upgrade. */
export type UpgradeRejection = Readonly<{ status: number; body: string }>;

export type ResponseHeaders = Readonly<Record<string, string>>;

/** The response to one request. Every method is a no-op once the client has disconnected or the response has ended. */
export interface BackendResponse {
  /** True if the client disconnected or the response was destroyed. */
  readonly aborted: boolean;
  /** True once the status and headers are written. A later failure can only be signalled with `destroy`. */
  readonly started: boolean;
  /** If true, there is no need to await `finished`. */
  readonly isFinished?: boolean;
  /** Grows by the bytes that the operating system accepts of a body that was passed to `send`. */
  readonly deliveredBytes?: number | undefined;
  /** Identifies the connection, if pipelined responses share its `deliveredBytes`. */
  readonly connection?: object;
  /** True while the response is pipelined behind one for which the node has nothing to send yet. */
  readonly waitsForNode?: boolean;
  /** Set by the handler. Called at most once, if the client disconnects before the response has ended. */
  onAborted: (() => void) | undefined;
  /** Sends a complete response. The body is omitted for a HEAD request. */
  send(status: number, headers: ResponseHeaders, body: string | Uint8Array): void;
  /** Begins a streamed response. Except for a HEAD request, data must follow: an empty body goes through `send`. */
  start(status: number, headers: ResponseHeaders): void;
  /**
   * Writes a chunk. Returns false if it was buffered, in which case the caller should await `drained()` before writing
   * more.
   */
  write(chunk: string | Uint8Array): boolean;
  /** Resolves when the buffered chunks have been sent, or the client has disconnected. */
  drained(): Promise<void>;
  end(): void;
  /** Resolves when the whole response has been passed to the operating system, or the client has disconnected. */
  finished(): Promise<void>;
  /**
   * Aborts the connection, so that the client cannot mistake a partial response for a complete one. Does nothing if the
   * response is already complete.
   */
  destroy(): void;
  /** Ends an incomplete streamed response: sends `finalChunk`, then aborts the connection. */
  abortStream(finalChunk: string): void;
}

/**
 * One WebSocket connection. A "frame" is one whole WebSocket message, or one request of a received bundle. Every method
 * is a no-op once the connection has closed.
 */
export interface BackendSocket {
  /** The client's address. */
  readonly remote: string;
  /** The Authorization header of the upgrade request. */
  readonly authorization?: string;
  /** The common name of the client's verified certificate. */
  readonly certificate?: string | undefined;
  /** The number of bytes passed to `send` that the operating system has not yet accepted. */
  readonly bufferedBytes: number;
  /** The total that the operating system has accepted. Only needed if `bufferedBytes` ignores partial writes. */
  readonly deliveredBytes?: number | undefined;
  /** True if `send` copies the frames before it returns, so that the caller may reuse their memory. */
  readonly copiesOnSend?: boolean;
  /**
   * Sends each frame as a binary message, in order and in one write. The backend owns the frames afterwards, unless
   * `copiesOnSend` is set.
   *
   * @returns False if the send buffer overflowed. The connection is then closed, so no frame is dropped silently.
   */
  send(frames: readonly Uint8Array[]): boolean;
  /** Stops `onFrame` events until `resume` is called. */
  pause(): void;
  /** May deliver queued frames before it returns. */
  resume(): void;
  /** Sends a close frame after the pending data. `code` is 1000 to 4999 (RFC 6455), and `reason` at most 123 bytes. */
  close(code: number, reason: string): void;
  /** Like `close`, but `onClose` follows only when the client has confirmed that it has received all data. */
  closeAfterDelivery?(code: number, reason: string): void;
  /** Discards the pending data and closes the socket, without a close frame. */
  terminate(): void;
}

/** Receives the events of one WebSocket connection. */
export interface ConnectionEvents {
  /** Delivers a frame. `bytes` is valid only during the call. `FrameInbox` explains `isTruncated`. */
  onFrame(bytes: Uint8Array, isBinary: boolean, isTruncated?: boolean): void;
  /** Called when the send buffer has shrunk. */
  onDrain(): void;
  /** Always the last event. */
  onClose(code: number): void;
}

export interface BackendHandlers {
  /** Handles an HTTP request. It must eventually send a response. */
  onRequest(request: BackendRequest, response: BackendResponse): void;
  /** Returns undefined to accept a WebSocket upgrade. */
  checkUpgrade(request: UpgradeRequest): UpgradeRejection | undefined;
  onOpen(socket: BackendSocket): ConnectionEvents;
}

export interface HttpBackend {
  readonly kind: BackendKind;
  /** Why this backend was chosen, as a clause to follow the word "because". */
  readonly reason: string;
  readonly port: number;
  /** Stops accepting connections. Existing ones stay open. */
  stopListening(): void;
  /** Aborts all remaining connections. Idempotent. */
  close(): Promise<void>;
}
