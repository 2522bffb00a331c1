// Adapts the requests and responses of uWebSockets.js to the HTTP backend interface. "Native" objects are those of the
// library, and "the handler" is eraft's code that serves a request. backends/uws.ts lists the library's pitfalls. Its
// `cork(action)` combines the writes of `action` into one system call.

import { STATUS_CODES } from 'node:http';
import type { Holder } from '../../base/pool.js';
import { clearInterval, now, setImmediate, setInterval } from '../../base/timers.js';
import type { BackendRequest, BackendResponse, ResponseHeaders } from './backend.js';
import type { BodyCollector } from './body.js';
import type { UwsRequest, UwsResponse } from './uws-loader.js';
import { sendLastResponse, shouldEndConnection } from './uws-unread-responses.js';

export class UwsBackendRequest implements BackendRequest {
  readonly method: string;
  readonly path: string;
  readonly query: string;
  isAuthenticated = false;
  /** True if the request has two different Content-Length headers, so that the start of the next request is unknown. */
  readonly hasConflictingLengths: boolean;
  readonly #headers = new Map<string, string>();
  readonly #nativeResponse: UwsResponse;
  readonly #response: UwsBackendResponse;
  readonly #bodyCollector: BodyCollector;

  /** Copies the URL and headers, because the native request is invalid once the handler returns. */
  constructor(
    method: string,
    request: UwsRequest,
    native: UwsResponse,
    response: UwsBackendResponse,
    bodyCollector: BodyCollector,
  ) {
    this.method = method;
    this.path = request.getUrl();
    this.query = request.getQuery() ?? '';
    let hasConflictingLengths = false;
    request.forEach((name, value) => {
      const previous = this.#headers.get(name);
      if (name === 'content-length') hasConflictingLengths ||= previous !== undefined && previous !== value;
      this.#headers.set(name, previous === undefined || name === 'content-length' ? value : `${previous}, ${value}`);
    });
    this.hasConflictingLengths = hasConflictingLengths;
    this.#nativeResponse = native;
    this.#response = response;
    this.#bodyCollector = bodyCollector;
  }

  /** The client's IP address, or '' after a disconnect. */
  get remote(): string {
    return this.#response.aborted ? '' : Buffer.from(this.#nativeResponse.getRemoteAddressAsText()).toString();
  }

  header(name: string): string {
    return this.#headers.get(name) ?? '';
  }

  body(bytesMax: number, user?: Holder): Promise<Uint8Array> {
    const native = this.#nativeResponse;
    const response = this.#response;
    return this.#bodyCollector.read(this.header('content-length'), bytesMax, user, {
      subscribe(body) {
        response.setAbortListener(() => body.abort());
        native.onData((chunk, isLast) => {
          // Copy the chunk, because it is valid only during this callback. Node's buffer pool is faster, but a small
          // chunk keeps a whole block of it alive, so a body that may stay incomplete must not use it.
          body.append(isLast ? Buffer.from(new Uint8Array(chunk)) : new Uint8Array(chunk.slice(0)));
          if (isLast) body.end();
        });
      },
      pause: () => response.aborted || native.pause(),
      resume: () => response.aborted || native.resume(),
    });
  }
}

/**
 * The size limit of one native `write`, which buffers the bytes that the socket does not accept. With the headers, this
 * size fits in the 16 KiB *cork buffer*, in which the library combines small writes. A larger write flushes that
 * buffer, and is lost if the socket is full.
 */
const SINGLE_WRITE_BYTES_MAX = 14 * 1024;
/** The most that is passed to `tryEnd`. With TLS, the library reports no progress until all of it is sent. */
const BODY_PIECE_BYTES = 64 * 1024;
/**
 * uWebSockets.js closes a connection after a write has been pending for 10 s, even if the client is reading slowly.
 * Retrying the write at this interval resets that timeout.
 */
const WRITE_RETRY_MS = 4_000;

export class UwsBackendResponse implements BackendResponse {
  onAborted: (() => void) | undefined;
  aborted = false;
  started = false;
  deliveredBytes = 0;
  /**
   * If set, the response closes the connection. The library would otherwise parse and discard the rest of a chunked
   * request body, which may never end, and cannot be paused.
   */
  hasUnreadChunks = false;
  readonly #native: UwsResponse;
  /** True for a HEAD request, whose response has no body. */
  readonly #isHeadRequest: boolean;
  /** The connection is closed if the client accepts no pending data for this long. */
  readonly #idleMs: number;
  /** True once the handler has supplied the whole response. Part of it may still be unsent. */
  #isHandlerDone = false;
  /** True once the native response has ended or was aborted. It must not be called after that. */
  #isNativeReleased = false;
  #isFirstWrite = true;
  /** The chunks of a stream that have not been passed to the library yet. */
  readonly #unsent: Uint8Array[] = [];
  /** Fails the reading of the request body. It is separate from `onAborted`, which belongs to the handler. */
  #abortBodyRead: (() => void) | undefined;
  /** Defined while `deferSend` is in effect. */
  #deferredSends: Parameters<BackendResponse['send']>[] | undefined;
  #resolveDrained: (() => void) | undefined;
  #resolveFinished: (() => void) | undefined;
  /** Set while a write is waiting for the client to read. */
  #retryTimer: NodeJS.Timeout | undefined;
  /** The time at which the client last accepted data, or else at which a write began to wait. */
  #lastProgressAt = 0;

  constructor(native: UwsResponse, isHeadRequest: boolean, idleMs: number) {
    this.#native = native;
    this.#isHeadRequest = isHeadRequest;
    this.#idleMs = idleMs;
    native.onAborted(() => this.#handleAbort());
  }

  setAbortListener(listener: () => void): void {
    this.#abortBodyRead = listener;
  }

  get isFinished(): boolean {
    return this.#isNativeReleased;
  }

  get #isWaitingForClient(): boolean {
    return this.#retryTimer !== undefined;
  }

  get #isUnwritable(): boolean {
    return this.aborted || this.#isHandlerDone;
  }

  /**
   * Keeps the response that is passed to `send` until the returned function is called, which returns false after an
   * abort.
   */
  deferSend(): () => boolean {
    const sends: Parameters<BackendResponse['send']>[] = [];
    this.#deferredSends = sends;
    return () => {
      this.#deferredSends = undefined;
      if (this.aborted) return false;
      if (sends[0] !== undefined) this.#sendNow(...sends[0]);
      return true;
    };
  }

  send(status: number, headers: ResponseHeaders, body: string | Uint8Array): void {
    if (this.#isUnwritable) return;
    this.#isHandlerDone = true;
    if (this.#deferredSends === undefined) this.#sendNow(status, headers, body);
    else this.#deferredSends.push([status, headers, body]);
  }

  #sendNow(status: number, headers: ResponseHeaders, body: string | Uint8Array): void {
    const closeConnection = headers.Connection === 'close' || this.hasUnreadChunks;
    const bytes = typeof body === 'string' ? Buffer.from(body) : body;
    if (!this.#isHeadRequest && !closeConnection && bytes.length > 0) {
      this.#sendWithBackpressure(status, headers, bytes);
      return;
    }
    const hasBody = !this.#isHeadRequest && bytes.length > 0;
    // `#sendLast` appends CRLF to the body. That is harmless in an error message, but would corrupt other data.
    if ((!hasBody || status >= 400) && shouldEndConnection()) {
      this.#sendLast(status, headers, hasBody ? Buffer.from(bytes).toString() : bytes.length);
      return;
    }
    this.#native.cork(() => {
      this.#writeHead(status, headers);
      if (!this.#isHeadRequest) this.#native.end(bytes, closeConnection);
      else if (closeConnection) this.#native.endWithoutBody(bytes.length, closeConnection);
      // Set the length as a header. If the length is passed to `endWithoutBody` instead, uWebSockets.js aborts the
      // connection at the next request.
      else this.#native.writeHeader('Content-Length', String(bytes.length)).endWithoutBody();
    });
    this.#finish();
  }

  #sendLast(status: number, headers: ResponseHeaders, bodyOrLength?: string | number): void {
    this.started = true;
    this.#isHandlerDone = true;
    sendLastResponse(this.#native, statusLine(status), headers, bodyOrLength);
    setImmediate(() => this.destroy());
  }

  /** Until the socket has accepted the body, the library closes the connection if another request arrives. */
  #sendWithBackpressure(status: number, headers: ResponseHeaders, body: Uint8Array): void {
    // Returns false if the socket did not accept all remaining bytes. uWebSockets.js then calls `onWritable` again.
    const writeMore = (): boolean => {
      for (;;) {
        const sent = this.deliveredBytes;
        const isWhole = sent === 0 && body.length <= BODY_PIECE_BYTES;
        const piece = isWhole ? body : body.subarray(sent, sent + BODY_PIECE_BYTES);
        const [accepted, ended] = this.#native.tryEnd(piece, body.length);
        if (ended) this.#finish();
        if (this.#isNativeReleased) return true;
        this.deliveredBytes = this.#native.getWriteOffset();
        if (this.deliveredBytes > sent) this.#lastProgressAt = now();
        if (!accepted) return false;
      }
    };
    this.#native.cork(() => {
      this.#writeHead(status, headers);
      writeMore();
    });
    if (this.#isNativeReleased) return;
    this.#native.onWritable(() => writeMore());
    this.#startRetryTimer(() => this.#native.cork(writeMore));
  }

  start(status: number, headers: ResponseHeaders): void {
    if (this.#isUnwritable) return;
    if (this.#isHeadRequest && shouldEndConnection()) {
      this.#sendLast(status, headers);
      return;
    }
    this.#native.onWritable(() => {
      this.#lastProgressAt = now();
      // Wait until this callback has returned. If the handler wrote more data inside it, uWebSockets.js might never
      // call it again.
      setImmediate(() => this.#continueStream());
      return true;
    });
    this.#native.cork(() => this.#writeHead(status, headers));
  }

  write(chunk: string | Uint8Array): boolean {
    if (this.#isUnwritable) return true;
    if (chunk.length > 0) this.#unsent.push(typeof chunk === 'string' ? Buffer.from(chunk) : chunk);
    this.#writeUnsent();
    return !this.#isWaitingForClient;
  }

  /**
   * Passes chunks to the library until it has to buffer one. Only another write flushes that buffer, shows whether it
   * has drained, and resets the library's timeout. That write has one byte, so a slow client cannot grow the buffer.
   */
  #writeUnsent(): void {
    for (let chunk = this.#unsent.shift(); chunk !== undefined; chunk = this.#unsent.shift()) {
      const piece = chunk.subarray(0, this.#isWaitingForClient ? 1 : SINGLE_WRITE_BYTES_MAX);
      if (piece.length < chunk.length) this.#unsent.unshift(chunk.subarray(piece.length));
      let isAccepted = false;
      this.#native.cork(() => {
        isAccepted = this.#native.write(piece);
      });
      if (!isAccepted) {
        // The first piece fits in the cork buffer, so it is held back only if the client has not read an earlier
        // response. Such a client could otherwise make the library buffer one stream after another.
        if (this.#isFirstWrite) this.destroy();
        else this.#startRetryTimer(() => this.#continueStream());
        return;
      }
      this.#isFirstWrite = false;
      this.#lastProgressAt = now();
      this.#stopRetryTimer();
    }
  }

  #continueStream(): void {
    this.#writeUnsent();
    if (this.#isNativeReleased || this.#unsent.length > 0) return;
    if (!this.#isHandlerDone) {
      this.#notifyDrained();
      return;
    }
    this.#native.cork(() => {
      if (this.#isHeadRequest) this.#native.endWithoutBody();
      else this.#native.end();
    });
    this.#finish();
  }

  drained(): Promise<void> {
    if (this.#isUnwritable || !this.#isWaitingForClient) return Promise.resolve();
    return new Promise((resolve) => {
      this.#resolveDrained = resolve;
    });
  }

  end(): void {
    if (this.#isUnwritable) return;
    this.#isHandlerDone = true;
    this.#continueStream();
  }

  finished(): Promise<void> {
    if (this.aborted || this.#isNativeReleased) return Promise.resolve();
    return new Promise((resolve) => {
      this.#resolveFinished = resolve;
    });
  }

  destroy(): void {
    if (!this.aborted && !this.#isNativeReleased) this.#native.close();
  }

  abortStream(finalChunk: string): void {
    this.write(finalChunk);
    void this.drained().then(() => this.destroy());
  }

  #writeHead(status: number, headers: ResponseHeaders): void {
    this.started = true;
    // The library copies the status line verbatim, so passing the headers with it saves a native call for each.
    let head = statusLine(status);
    for (const name in headers) head += `\r\n${name}: ${headers[name]}`;
    this.#native.writeStatus(head);
  }

  /** Calls `retry` periodically, and closes the connection if the client has accepted no data for `#idleMs`. */
  #startRetryTimer(retry: () => void): void {
    this.#lastProgressAt ||= now();
    this.#retryTimer ??= setInterval(
      () => {
        if (now() - this.#lastProgressAt >= this.#idleMs) this.#native.close();
        else retry();
      },
      Math.min(WRITE_RETRY_MS, this.#idleMs),
    );
  }

  #stopRetryTimer(): void {
    clearInterval(this.#retryTimer);
    this.#retryTimer = undefined;
  }

  #notifyDrained(): void {
    const resolve = this.#resolveDrained;
    this.#resolveDrained = undefined;
    resolve?.();
  }

  #finish(): void {
    this.#isNativeReleased = true;
    this.#unsent.length = 0;
    this.#stopRetryTimer();
    this.#notifyDrained();
    this.#resolveFinished?.();
  }

  #handleAbort(): void {
    if (this.#isNativeReleased) return;
    this.aborted = true;
    this.#abortBodyRead?.();
    this.onAborted?.();
    this.#finish();
  }
}

function statusLine(status: number): string {
  return `${status} ${STATUS_CODES[status] ?? 'Unknown'}`;
}
