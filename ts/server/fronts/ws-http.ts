// Adapts the requests and responses of node:http to the HTTP backend interface.
import type { IncomingMessage, ServerResponse } from 'node:http';
import type { Socket } from 'node:net';
import { ArrivingBody } from './body.js';
import { bodyTooLarge } from './errors.js';
import type { FrontOptions, FrontRequest, FrontResponse, ResponseHeaders } from './front.js';

export class NodeRequest implements FrontRequest {
  readonly method: string;
  readonly path: string;
  readonly query: string;
  readonly certificate: string | undefined;
  readonly #request: IncomingMessage;
  readonly #options: FrontOptions;

  constructor(request: IncomingMessage, options: FrontOptions, certificate?: string) {
    this.certificate = certificate;
    this.#request = request;
    this.#options = options;
    this.method = request.method ?? '';
    const { path, query } = splitUrl(request.url ?? '');
    this.path = path;
    this.query = query;
  }

  get remote(): string {
    return this.#request.socket.remoteAddress ?? '';
  }

  header(name: string): string {
    const value = this.#request.headers[name];
    return typeof value === 'string' ? value : (value?.join(', ') ?? '');
  }

  body(bytesMax: number): Promise<Uint8Array> {
    const request = this.#request;
    const announced = Number(this.header('content-length') || 0);
    if (announced > bytesMax) return Promise.reject(bodyTooLarge(announced, bytesMax));
    const { httpRequestMs, held } = this.#options;
    const body = new ArrivingBody({ bytesMax, timeoutMs: httpRequestMs, held });
    request.on('data', (chunk: Buffer) => body.take(chunk));
    request.on('end', () => body.end());
    request.on('error', (cause) => body.lost(cause));
    request.on('close', () => body.lost());
    return body.whole;
  }
}

export class NodeResponse implements FrontResponse {
  onAborted: (() => void) | undefined;
  aborted = false;
  readonly #response: ServerResponse;
  readonly #socket: Socket;
  readonly #idleMs: number;
  readonly #open: Set<NodeResponse>;
  #ended = false;
  #over = false;
  #waiting: (() => void)[] = [];

  /** @param pendingResponses - The socket's unfinished responses. This response removes itself when it finishes. */
  constructor(socket: Socket, response: ServerResponse, idleMs: number, open: Set<NodeResponse>) {
    this.#response = response;
    this.#socket = socket;
    this.#idleMs = idleMs;
    this.#open = open;
    response.on('finish', () => this.over());
    response.on('close', () => this.over());
    response.on('drain', () => this.#calm());
  }

  send(status: number, headers: ResponseHeaders, body: string | Uint8Array): void {
    if (this.aborted || this.#ended) return;
    this.#ended = true;
    this.#response.writeHead(status, { ...headers, 'Content-Length': Buffer.byteLength(body) });
    this.#response.end(body);
    this.#watch();
  }

  start(status: number, headers: ResponseHeaders): void {
    if (!this.aborted && !this.#ended) this.#response.writeHead(status, headers);
  }

  write(chunk: string | Uint8Array): boolean {
    if (this.aborted || this.#ended) return true;
    const more = this.#response.write(chunk);
    if (!more) this.#watch();
    return more;
  }

  drained(): Promise<void> {
    if (this.aborted || this.#ended || !this.#response.writableNeedDrain) return Promise.resolve();
    return this.#wait();
  }

  end(): void {
    if (this.aborted || this.#ended) return;
    this.#ended = true;
    this.#response.end();
    this.#watch();
  }

  get started(): boolean {
    return this.#response.headersSent;
  }

  finished(): Promise<void> {
    return this.#over ? Promise.resolve() : this.#wait();
  }

  destroy(): void {
    if (this.#over) return;
    this.#socket.destroy();
    this.over();
  }

  breakOff(last: string): void {
    if (this.aborted || this.#ended) return;
    this.#response.write(last);
    this.#ended = true;
    this.#watch();
    this.#socket.destroySoon();
  }

  /** Makes node:http close the connection if the client reads nothing for `#idleMs`. */
  #watch(): void {
    if (!this.#over) this.#socket.setTimeout(this.#idleMs);
  }

  #wait(): Promise<void> {
    return new Promise((resolve) => this.#waiting.push(resolve));
  }

  #calm(): void {
    if (!this.#ended) this.#socket.setTimeout(0);
    const waiting = this.#waiting;
    this.#waiting = [];
    for (const resolve of waiting) resolve();
  }

  /** Called when the response was sent completely, or its connection closed. */
  over(): void {
    if (this.#over) return;
    this.#over = true;
    this.#open.delete(this);
    const { writableFinished, shouldKeepAlive } = this.#response;
    // Node.js also reports a response as finished if the connection was destroyed while it was being sent.
    if (!writableFinished || (shouldKeepAlive && this.#socket.destroyed)) {
      this.aborted = true;
      this.onAborted?.();
    }
    this.#calm();
  }
}

export function splitUrl(url: string): { path: string; query: string } {
  const mark = url.indexOf('?');
  return mark === -1 ? { path: url, query: '' } : { path: url.slice(0, mark), query: url.slice(mark + 1) };
}
