// One simulated HTTP request and its response, on a dedicated connection. Each simulated process has its own clock
// object, and `clock.poll(run)` runs `run` in that process as an I/O callback.
import { EraftError } from '../../ts/base/errors.js';
import type { BackendRequest, BackendResponse, ResponseHeaders } from '../../ts/server/backends/backend.js';
import { type ConnectionOptions, SimulatedConnection } from './connection.js';
import type { SimulatedNode } from './node.js';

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

/** The part of the simulated network between clients and nodes that an `HttpExchange` uses. */
export interface HttpNetwork {
  /** Passes the request to the node's HTTP API. */
  serve(node: SimulatedNode, request: BackendRequest, response: BackendResponse): void;
  /** Adds delivered bytes to the trace, the run's event log. `from` and `to` are node ids or negated client ids. */
  traceBytes(from: number, to: number, bytes: Uint8Array): void;
  unregister(connection: SimulatedConnection): void;
  /**
   * Makes the simulator run pending promise continuations, such as those of the HTTP handler, before virtual time
   * advances.
   */
  requestMicrotaskDrain(): void;
}

/** Sends the request on construction. Calls `done` with the response, or with null if the connection breaks. */
export class HttpExchange extends SimulatedConnection {
  readonly #network: HttpNetwork;
  readonly #done: (response: HttpResponse | null) => void;
  #response: SimulatedResponse | null = null;

  constructor(
    network: HttpNetwork,
    options: ConnectionOptions,
    request: HttpRequest,
    done: (response: HttpResponse | null) => void,
  ) {
    super(options);
    this.#network = network;
    this.#done = done;
    // The callback runs in the node's process, once the connection is established.
    this.dial(() => {
      network.traceBytes(-this.client, this.node.id, Buffer.from(JSON.stringify(request)));
      this.#response = new SimulatedResponse((response) => this.#respond(response));
      network.serve(this.node, new SimulatedRequest(request), this.#response);
      network.requestMicrotaskDrain();
    });
  }

  /** Aborts the request from the client's side. Does not call `done`. */
  abort(): void {
    if (this.closed) return;
    this.closed = true;
    this.#network.unregister(this);
    // The callback runs in the node's process, even across a network partition.
    this.notifyServer(() => {
      this.#response?.onClientClosed();
      this.#network.requestMicrotaskDrain();
    });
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
      if (response !== null) this.#network.traceBytes(this.node.id, -this.client, response.body);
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

/** Buffers the body, and delivers the response as a whole when it ends. */
class SimulatedResponse implements BackendResponse {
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

  // `drained` and `finished` wait for buffered data to be sent. There is no backpressure here, so both return at once.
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
