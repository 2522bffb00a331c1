// One simulated HTTP request and its response, on a dedicated connection.
import { EraftError } from '../../ts/base/errors.js';
import type { BackendRequest, BackendResponse, ResponseHeaders } from '../../ts/server/fronts/front.js';
import type { Replica } from './replica.js';
import { Wire, type WireOptions } from './wire.js';

export interface HttpRequest {
  readonly method: string;
  readonly path: string;
  readonly query: string;
  readonly headers: Readonly<Record<string, string>>;
  readonly body: string;
}

/** A complete response. */
export interface HttpResponse {
  readonly status: number;
  readonly headers: ResponseHeaders;
  readonly body: Buffer;
}

/** The part of the client network that an exchange uses. */
export interface HttpPlace {
  serve(replica: Replica, request: BackendRequest, response: BackendResponse): void;
  /** Adds delivered bytes to the trace. */
  note(from: number, to: number, bytes: Uint8Array): void;
  forget(wire: Wire): void;
  /** Called when a promise may have settled. */
  onSettle(): void;
}

export class HttpExchange extends Wire {
  readonly #place: HttpPlace;
  readonly #done: (response: HttpResponse | null) => void;
  #response: Response | null = null;

  constructor(
    place: HttpPlace,
    options: WireOptions,
    request: HttpRequest,
    done: (response: HttpResponse | null) => void,
  ) {
    super(options);
    this.#place = place;
    this.#done = done;
    this.dial(() => {
      place.note(-this.client, this.replica.id, Buffer.from(JSON.stringify(request)));
      this.#response = new Response((response) => this.#answer(response));
      place.serve(this.replica, new Request(request), this.#response);
      place.onSettle();
    });
  }

  /** Aborts the request from the client's side. */
  abandon(): void {
    if (this.over) return;
    this.over = true;
    this.#place.forget(this);
    this.leave(() => {
      this.#response?.left();
      this.#place.onSettle();
    });
  }

  break(): void {
    if (this.over) return;
    this.abandon();
    this.clock.poll(() => this.#done(null));
  }

  #answer(response: HttpResponse | null): void {
    this.back(() => {
      if (response !== null) this.#place.note(this.replica.id, -this.client, response.body);
      this.over = true;
      this.#place.forget(this);
      this.#done(response);
    });
  }
}

class Request implements BackendRequest {
  readonly method: string;
  readonly path: string;
  readonly query: string;
  readonly #request: HttpRequest;

  constructor(request: HttpRequest) {
    this.#request = request;
    this.method = request.method;
    this.path = request.path;
    this.query = request.query;
  }

  header(name: string): string {
    return this.#request.headers[name] ?? '';
  }

  async body(bytesMax: number): Promise<Uint8Array> {
    const bytes = Buffer.from(this.#request.body);
    if (bytes.length > bytesMax) throw new EraftError('ERAFT_FRAME_TOO_LARGE', `the request body has ${bytes.length} bytes; the limit is ${bytesMax}`);
    return bytes;
  }
}

/** Buffers the body, and delivers the response as a whole when it ends. */
class Response implements BackendResponse {
  aborted = false;
  started = false;
  onAborted: (() => void) | undefined;
  readonly #finish: (response: HttpResponse | null) => void;
  #head: { readonly status: number; readonly headers: ResponseHeaders } = { status: 0, headers: {} };
  #body: Buffer[] = [];
  #ended = false;

  constructor(finish: (response: HttpResponse | null) => void) {
    this.#finish = finish;
  }

  send(status: number, headers: ResponseHeaders, body: string | Uint8Array): void {
    this.start(status, headers);
    this.write(body);
    this.end();
  }

  start(status: number, headers: ResponseHeaders): void {
    this.started = true;
    this.#head = { status, headers };
  }

  write(chunk: string | Uint8Array): boolean {
    this.#body.push(Buffer.from(chunk as string));
    return true;
  }

  async drained(): Promise<void> {}

  async finished(): Promise<void> {}

  end(): void {
    this.#close({ ...this.#head, body: Buffer.concat(this.#body) });
  }

  destroy(): void {
    this.#close(null);
  }

  abortStream(): void {
    this.#close(null);
  }

  left(): void {
    if (this.#ended) return;
    this.#ended = true;
    this.aborted = true;
    this.onAborted?.();
  }

  #close(response: HttpResponse | null): void {
    if (this.#ended) return;
    this.#ended = true;
    this.#finish(response);
  }
}
