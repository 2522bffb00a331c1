// One simulated HTTP request and its response, on a dedicated connection. Each simulated process has its own clock
// object, and `clock.poll(run)` runs `run` in that process as an I/O callback.
import { EraftError } from '../../ts/base/errors.js';
import type { BackendRequest, BackendResponse, ResponseHeaders } from '../../ts/server/backends/backend.js';
import type { ClientNetwork } from './client-network.js';
import { type ConnectionOptions, SimulatedConnection } from './connection.js';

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

/** The client's callbacks. */
export interface HttpEvents {
  /** Receives the response, or null if the connection breaks. */
  readonly done: (response: HttpResponse | null) => void;
  /** Receives each part of a streamed body. */
  readonly onChunk: ((chunk: Buffer) => void) | undefined;
}

/** Sends the request on construction. */
export class HttpExchange extends SimulatedConnection {
  readonly #network: ClientNetwork;
  readonly #done: HttpEvents['done'];
  #response: SimulatedResponse | null = null;

  constructor(network: ClientNetwork, options: ConnectionOptions, request: HttpRequest, { done, onChunk }: HttpEvents) {
    super(options);
    this.#network = network;
    this.#done = done;
    // The callback runs in the node's process, once the connection is established.
    this.dial(() => {
      const httpPort = network.listenersOf(this.node)?.httpPort;
      if (httpPort === undefined) return this.#respond(null);
      network.options.trace.recordFrame(-this.client, this.node.id, Buffer.from(JSON.stringify(request)));
      this.#response = new SimulatedResponse(
        (response) => this.#respond(response),
        onChunk && ((chunk) => this.toClient(() => onChunk(chunk))),
      );
      httpPort.handlers.onRequest(new SimulatedRequest(request), this.#response);
    });
  }

  /** Aborts the request from the client's side. Does not call `done`. */
  abort(): void {
    if (this.closed) return;
    this.closed = true;
    this.#network.unregister(this);
    // The callback runs in the node's process, even across a network partition.
    this.notifyServer(() => this.#response?.onClientClosed());
  }

  /** Simulates a network failure: aborts the request, and calls `done` with null. */
  break(): void {
    if (this.closed) return;
    this.abort();
    this.clientClock.poll(() => this.#done(null));
  }

  /** Delivers the response to the client. Null means that the server closed the connection without completing one. */
  #respond(response: HttpResponse | null): void {
    this.toClient(() => {
      if (response !== null) this.#network.options.trace.recordFrame(this.node.id, -this.client, response.body);
      this.closed = true;
      this.#network.unregister(this);
      this.#done(response);
    });
  }
}

class SimulatedRequest implements BackendRequest {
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
    if (bytes.length > bytesMax)
      throw new EraftError(
        'ERAFT_FRAME_TOO_LARGE',
        `the request body has ${bytes.length} bytes; the limit is ${bytesMax}`,
      );
    return bytes;
  }
}

/** Delivers the response as a whole when it ends. With `stream`, `write` delivers each chunk immediately instead. */
class SimulatedResponse implements BackendResponse {
  aborted = false;
  started = false;
  onAborted: (() => void) | undefined;
  readonly #finish: (response: HttpResponse | null) => void;
  readonly #stream: ((chunk: Buffer) => void) | undefined;
  #head: { readonly status: number; readonly headers: ResponseHeaders } = { status: 0, headers: {} };
  #body: Buffer[] = [];
  #ended = false;

  constructor(finish: (response: HttpResponse | null) => void, stream: ((chunk: Buffer) => void) | undefined) {
    this.#finish = finish;
    this.#stream = stream;
  }

  send(status: number, headers: ResponseHeaders, body: string | Uint8Array): void {
    this.start(status, headers);
    this.#body.push(Buffer.from(body as string));
    this.end();
  }

  start(status: number, headers: ResponseHeaders): void {
    this.started = true;
    this.#head = { status, headers };
  }

  write(chunk: string | Uint8Array): boolean {
    const bytes = Buffer.from(chunk as string);
    if (this.#stream === undefined) this.#body.push(bytes);
    else if (!this.#ended) this.#stream(bytes);
    return true;
  }

  // `drained` and `finished` wait for buffered data to be sent. There is no backpressure here, so both return at once.
  async drained(): Promise<void> {}

  async finished(): Promise<void> {}

  end(): void {
    this.#close({ ...this.#head, body: Buffer.concat(this.#body) });
  }

  destroy(): void {
    if (this.#ended) return;
    this.#finish(null);
    this.onClientClosed();
  }

  abortStream(): void {
    this.destroy();
  }

  onClientClosed(): void {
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
