// HTTP requests and responses on uWebSockets.js. fronts/uws.ts lists the library's pitfalls.
import { STATUS_CODES } from 'node:http';
import { ArrivingBody } from './body.js';
import { bodyTooLarge } from './errors.js';
import type { FrontOptions, FrontRequest, FrontResponse, ResponseHeaders } from './front.js';
import type { UwsRequest, UwsResponse } from './uws-loader.js';

export class UwsHead implements FrontRequest {
  readonly method: string;
  readonly path: string;
  readonly query: string;
  /** True if the request has two different Content-Length headers, so that the start of the next request is unknown. */
  readonly ambiguous: boolean;
  readonly #headers = new Map<string, string>();
  readonly #response: UwsResponse;
  readonly #answer: UwsAnswer;
  readonly #options: FrontOptions;

  /** Copies the method, URL and headers, because the native request is invalid once the handler returns. */
  constructor(request: UwsRequest, response: UwsResponse, answer: UwsAnswer, options: FrontOptions) {
    this.method = request.getCaseSensitiveMethod();
    this.path = request.getUrl();
    this.query = request.getQuery() ?? '';
    let ambiguous = false;
    request.forEach((name, value) => {
      const before = this.#headers.get(name);
      if (name === 'content-length') ambiguous ||= before !== undefined && before !== value;
      this.#headers.set(name, before === undefined || name === 'content-length' ? value : `${before}, ${value}`);
    });
    this.ambiguous = ambiguous;
    this.#response = response;
    this.#answer = answer;
    this.#options = options;
  }

  get remote(): string {
    return this.#answer.aborted ? '' : Buffer.from(this.#response.getRemoteAddressAsText()).toString();
  }

  header(name: string): string {
    return this.#headers.get(name) ?? '';
  }

  body(bytesMax: number): Promise<Uint8Array> {
    const announced = Number(this.header('content-length') || 0);
    if (announced > bytesMax) return Promise.reject(bodyTooLarge(announced, bytesMax));
    const { httpRequestMs, held } = this.#options;
    const body = new ArrivingBody({ bytesMax, timeoutMs: httpRequestMs, held });
    this.#answer.whenGone(() => body.lost());
    this.#response.onData((chunk, last) => {
      body.take(new Uint8Array(chunk.slice(0)));
      if (last) body.end();
    });
    return body.whole;
  }
}

/** Larger bodies are written as the client reads them. Smaller ones may be buffered by uWebSockets.js. */
const WHOLE_BYTES_MAX = 16 * 1024;
/**
 * uWebSockets.js closes a connection after a write has been pending for 10 s, even if the client is reading slowly.
 * Retrying the write at this interval resets that timeout.
 */
const RETRY_MS = 4_000;

export class UwsAnswer implements FrontResponse {
  onAborted: (() => void) | undefined;
  aborted = false;
  started = false;
  readonly #response: UwsResponse;
  readonly #headOnly: boolean;
  readonly #idleMs: number;
  #ended = false;
  /** True once the native response is invalid and must not be called. */
  #over = false;
  #whenGone: (() => void) | undefined;
  #draining: (() => void) | undefined;
  #finishing: (() => void) | undefined;
  /** Set while a write is waiting for the client to read. */
  #retry: NodeJS.Timeout | undefined;
  /** The time at which the client last accepted data. */
  #movedAt = performance.now();

  constructor(response: UwsResponse, headOnly: boolean, idleMs: number) {
    this.#response = response;
    this.#headOnly = headOnly;
    this.#idleMs = idleMs;
    response.onAborted(() => this.#onAborted());
  }

  whenGone(listener: () => void): void {
    this.#whenGone = listener;
  }

  get #gone(): boolean {
    return this.aborted || this.#ended;
  }

  send(status: number, headers: ResponseHeaders, body: string | Uint8Array): void {
    if (this.#gone) return;
    this.#ended = true;
    const close = headers.Connection === 'close';
    const bytes = typeof body === 'string' ? Buffer.from(body) : body;
    if (!this.#headOnly && !close && bytes.length > WHOLE_BYTES_MAX) {
      this.#sendAsRead(status, headers, bytes);
      return;
    }
    this.#response.cork(() => {
      this.#writeHead(status, headers);
      if (!this.#headOnly) this.#response.end(bytes, close);
      else if (close) this.#response.endWithoutBody(bytes.length, true);
      // Set the length as a header. If it is passed as an argument, uWebSockets.js aborts the connection at the next
      // request.
      else this.#response.writeHeader('Content-Length', String(bytes.length)).endWithoutBody();
    });
    this.#finish();
  }

  #sendAsRead(status: number, headers: ResponseHeaders, body: Uint8Array): void {
    let sent = 0;
    const go = (): boolean => {
      const [taken, ended] = this.#response.tryEnd(body.subarray(sent), body.length);
      if (ended) {
        this.#finish();
        return true;
      }
      const offset = this.#response.getWriteOffset();
      if (offset > sent) this.#movedAt = performance.now();
      sent = offset;
      return taken;
    };
    this.#response.onWritable(() => go());
    this.#response.cork(() => {
      this.#writeHead(status, headers);
      go();
    });
    if (!this.#over) this.#watch(() => this.#response.cork(go));
  }

  start(status: number, headers: ResponseHeaders): void {
    if (this.#gone) return;
    this.#response.onWritable(() => {
      this.#movedAt = performance.now();
      // Defer, because uWebSockets.js may never report a drain for data that is written during this event.
      setImmediate(() => this.#drain());
      return true;
    });
    this.#response.cork(() => this.#writeHead(status, headers));
  }

  write(chunk: string | Uint8Array): boolean {
    if (this.#gone) return true;
    let more = true;
    this.#response.cork(() => {
      more = this.#response.write(chunk);
    });
    // Only another write resets the idle timeout of uWebSockets.js, and shows whether the buffer has drained.
    if (!more) this.#watch(() => this.#drain());
    else {
      this.#movedAt = performance.now();
      this.#stopWatching();
    }
    return more;
  }

  drained(): Promise<void> {
    if (this.#gone || this.#retry === undefined) return Promise.resolve();
    return new Promise((resolve) => {
      this.#draining = resolve;
    });
  }

  end(): void {
    if (this.#gone) return;
    this.#ended = true;
    this.#response.cork(() => {
      if (this.#headOnly) this.#response.endWithoutBody();
      else this.#response.end();
    });
    this.#finish();
  }

  finished(): Promise<void> {
    if (this.aborted || this.#over) return Promise.resolve();
    return new Promise((resolve) => {
      this.#finishing = resolve;
    });
  }

  destroy(): void {
    if (!this.aborted && !this.#over) this.#response.close();
  }

  breakOff(last: string): void {
    this.write(last);
    void this.drained().then(() => this.destroy());
  }

  #writeHead(status: number, headers: ResponseHeaders): void {
    this.started = true;
    this.#response.writeStatus(statusLine(status));
    for (const [name, value] of Object.entries(headers)) this.#response.writeHeader(name, value);
  }

  /** Calls `retry` periodically, and closes the connection if the client has accepted no data for `#idleMs`. */
  #watch(again: () => void): void {
    this.#retry ??= setInterval(
      () => {
        if (performance.now() - this.#movedAt >= this.#idleMs) this.#response.close();
        else again();
      },
      Math.min(RETRY_MS, this.#idleMs),
    );
  }

  #stopWatching(): void {
    clearInterval(this.#retry);
    this.#retry = undefined;
  }

  #drain(): void {
    const resolve = this.#draining;
    this.#draining = undefined;
    resolve?.();
  }

  #finish(): void {
    this.#over = true;
    this.#stopWatching();
    this.#drain();
    this.#finishing?.();
  }

  #onAborted(): void {
    if (this.#over) return;
    this.aborted = true;
    this.#whenGone?.();
    this.onAborted?.();
    this.#finish();
  }
}

export function statusLine(status: number): string {
  return `${status} ${STATUS_CODES[status] ?? 'Unknown'}`;
}
