// The portable HTTP backend, built on node:http and the ws package.
import { createServer, IncomingMessage, type Server, type ServerResponse } from 'node:http';
import type { AddressInfo, Socket } from 'node:net';
import type { Duplex } from 'node:stream';
import { type WebSocket, WebSocketServer } from 'ws';
import type { TlsAcceptor } from '../../tls/gate.js';
import { authenticatedClientName } from '../../tls/identity.js';
import { cannotListen } from './errors.js';
import type { ConnectionEvents, Front, FrontConnection, FrontHandlers, FrontOptions } from './front.js';
import { FrameInbox, INBOX_FULL } from './inbox.js';
import { NodeRequest, NodeResponse, splitUrl } from './ws-http.js';

/** Fits a percent-encoded key of the maximum size in addition to ordinary headers. */
const HEAD_BYTES_MAX = 32 * 1024;
const HEAD_TIMEOUT_MS = 10_000;
/** The interval at which node:http checks for requests that have timed out. */
const LATE_CHECK_MS = 2_000;

/**
 * Hides Upgrade headers for protocols other than WebSocket from node:http, which would otherwise stop parsing HTTP.
 * Clients that offer h2c (curl --http2, Java's HttpClient) then get an HTTP/1.1 response, as RFC 9110, section 7.8
 * allows.
 */
class Incoming extends IncomingMessage {
  declare isOffered: boolean; // `declare`, because the base constructor sets it before fields are initialized

  get upgrade(): boolean {
    return this.isOffered && (this.method === 'CONNECT' || this.headers.upgrade?.toLowerCase() === 'websocket');
  }

  set upgrade(isOffered: boolean) {
    this.isOffered = isOffered;
  }
}

/** @throws EraftError ERAFT_PORT_IN_USE; ERAFT_IO if the address is not local or the port requires privileges. */
export async function openNodeFront(options: FrontOptions, handlers: FrontHandlers): Promise<Front> {
  const front = new NodeFront(options, handlers);
  await front.listen();
  return front;
}

class NodeFront implements Front {
  readonly kind = 'ws';
  readonly #options: FrontOptions;
  readonly #handlers: FrontHandlers;
  readonly #http: Server;
  readonly #sockets: WebSocketServer;
  readonly #connections = new Set<NodeConnection>();
  readonly #answers = new WeakMap<Socket, Set<NodeResponse>>();
  readonly #heartbeat: NodeJS.Timeout;
  /** Caches the common name of each client certificate, because reading it costs more than serving a request. */
  readonly #names = new WeakMap<Socket, string | undefined>();
  #gate: TlsAcceptor | undefined;
  #closed: Promise<void> | undefined;

  constructor(options: FrontOptions, handlers: FrontHandlers) {
    this.#options = options;
    this.#handlers = handlers;
    this.#http = createServer<typeof IncomingMessage>({
      IncomingMessage: Incoming,
      maxHeaderSize: HEAD_BYTES_MAX,
      headersTimeout: HEAD_TIMEOUT_MS,
      // Covers bodies that no handler reads. BodyReader times out the others.
      requestTimeout: Math.max(HEAD_TIMEOUT_MS, 2 * options.httpRequestMs),
      keepAliveTimeout: options.httpIdleMs,
      connectionsCheckingInterval: LATE_CHECK_MS,
      noDelay: true,
    });
    this.#http.maxConnections = options.socketsMax;
    this.#sockets = new WebSocketServer({
      noServer: true,
      clientTracking: false,
      perMessageDeflate: false,
      maxPayload: options.frameBytesMax,
    });
    this.#http.on('request', (request, response) => {
      const certificate = this.#gate && this.#names.get(request.socket);
      handlers.request(new NodeRequest(request, options, certificate), this.#answer(request.socket, response));
    });
    this.#http.on('upgrade', (request, socket, head) => this.#upgrade(request, socket, head));
    this.#heartbeat = setInterval(() => this.#checkPeers(), (options.idleSeconds * 1_000) / 2);
    this.#heartbeat.unref();
  }

  get port(): number {
    return (this.#http.address() as AddressInfo).port;
  }

  listen(): Promise<void> {
    const { host, port } = this.#options;
    return new Promise((resolve, reject) => {
      const failed = (cause: Error): void => {
        clearInterval(this.#heartbeat);
        reject(cannotListen(host, port, cause));
      };
      this.#http.once('error', failed);
      this.#http.listen({ host, port, exclusive: true }, () => {
        this.#http.off('error', failed);
        this.#guard();
        resolve();
      });
    });
  }

  /**
   * With TLS, routes new connections through the TLS handshake before node:http receives them. node:http remains the
   * listener, because it enforces request timeouts only while it is listening.
   */
  #guard(): void {
    const ofHttp = this.#http.listeners('connection');
    const gate = this.#options.tls?.createAcceptor({
      accepts: 'clients',
      pendingMax: this.#options.socketsMax / 4,
      onAccepted: (socket) => {
        this.#names.set(socket, authenticatedClientName(socket));
        for (const listener of ofHttp) listener.call(this.#http, socket);
      },
      encodeRejection: (why) => refusalOf({ status: 403, body: `ERAFT_TLS: ${why}\n` }),
    });
    if (gate !== undefined) this.#http.removeAllListeners('connection').on('connection', (socket) => gate.accept(socket));
    this.#gate = gate;
  }

  stopListening(): void {
    this.#gate?.close();
    this.#http.close();
    this.#http.closeIdleConnections();
  }

  close(): Promise<void> {
    this.#closed ??= new Promise((resolve) => {
      clearInterval(this.#heartbeat);
      for (const connection of this.#connections) connection.terminate();
      this.#sockets.close();
      this.#gate?.close();
      if (this.#http.listening) this.#http.close(() => resolve());
      else resolve();
      this.#http.closeAllConnections();
    });
    return this.#closed;
  }

  /**
   * Wraps a response, and finishes it when the socket closes. node:http does not do that for pipelined responses that
   * are still queued, because they have no socket yet.
   */
  #answer(socket: Socket, response: ServerResponse): NodeResponse {
    let open = this.#answers.get(socket);
    if (open === undefined) {
      const all = new Set<NodeResponse>();
      socket.once('close', () => {
        for (const answer of all) answer.over();
      });
      this.#answers.set(socket, all);
      open = all;
    }
    const answer = new NodeResponse(socket, response, this.#options.httpIdleMs, open);
    open.add(answer);
    return answer;
  }

  #upgrade(request: IncomingMessage, socket: Duplex, head: Buffer): void {
    socket.on('error', () => socket.destroy());
    if (this.#answers.get(request.socket)?.size) {
      socket.destroy(); // pending HTTP responses would be interleaved with WebSocket frames
      return;
    }
    const path = splitUrl(request.url ?? '').path;
    const refusal =
      path === this.#options.socketPath
        ? this.#handlers.refusal(new NodeRequest(request, this.#options, authenticatedClientName(request.socket)))
        : { status: 404, body: `WebSocket connections are accepted at ${this.#options.socketPath}\n` };
    if (refusal !== undefined) {
      // The timeouts of node:http no longer apply to this socket.
      request.socket.setTimeout(HEAD_TIMEOUT_MS, () => socket.destroy());
      socket.end(refusalOf(refusal), () => socket.destroy());
      return;
    }
    this.#sockets.handleUpgrade(request, socket, head, (ws) => {
      const connection = new NodeConnection(ws, socket, this.#options, request);
      this.#connections.add(connection);
      ws.once('close', () => this.#connections.delete(connection));
      connection.attach(this.#handlers.open(connection));
    });
  }

  #checkPeers(): void {
    for (const connection of this.#connections) connection.checkPeer();
  }
}

function refusalOf({ status, body }: { readonly status: number; readonly body: string }): string {
  const length = Buffer.byteLength(body);
  return `HTTP/1.1 ${status} Refused\r\nConnection: close\r\nContent-Type: text/plain\r\nContent-Length: ${length}\r\n\r\n${body}`;
}

class NodeConnection implements FrontConnection {
  readonly remote: string;
  readonly authorization: string;
  readonly certificate: string | undefined;
  readonly #ws: WebSocket;
  readonly #socket: Duplex;
  readonly #bufferedBytesMax: number;
  readonly #inbox: FrameInbox;
  readonly #onWritten: () => void;
  #events: ConnectionEvents | undefined;
  #heard = true;

  constructor(ws: WebSocket, socket: Duplex, options: FrontOptions, request: IncomingMessage) {
    this.#ws = ws;
    this.#socket = socket;
    this.#bufferedBytesMax = options.bufferedBytesMax;
    this.#inbox = new FrameInbox(options.pausedBytesMax, options.held, (bytes, binary) =>
      this.#events?.frame(bytes, binary),
    );
    this.remote = request.socket.remoteAddress ?? '';
    this.authorization = request.headers.authorization ?? '';
    this.certificate = authenticatedClientName(request.socket);
    this.#onWritten = () => {
      if (this.#open) this.#events?.drained();
    };
  }

  attach(events: ConnectionEvents): void {
    this.#events = events;
    this.#ws.on('message', (data, binary) => {
      this.#heard = true;
      if (!this.#inbox.take(data as Buffer, binary)) this.close(INBOX_FULL.code, INBOX_FULL.reason);
    });
    this.#ws.on('pong', () => {
      this.#heard = true;
    });
    // Errors, such as an oversized frame or a bad mask, are followed by 'close', which reports them.
    this.#ws.on('error', () => undefined);
    this.#ws.on('close', (code) => {
      this.#inbox.clear();
      events.closed(code);
    });
  }

  get #open(): boolean {
    return this.#ws.readyState === this.#ws.OPEN;
  }

  get bufferedBytes(): number {
    return this.#ws.bufferedAmount;
  }

  send(frames: readonly Uint8Array[]): boolean {
    if (!this.#open) return true;
    const last = frames.length - 1;
    this.#socket.cork();
    for (let i = 0; i <= last; i += 1) {
      this.#ws.send(frames[i] as Uint8Array, i === last ? this.#onWritten : undefined);
    }
    this.#socket.uncork();
    if (this.#ws.bufferedAmount <= this.#bufferedBytesMax) return true;
    this.#ws.terminate();
    return false;
  }

  /** Also pauses the socket. Frames that were already read from it are queued. */
  pause(): void {
    if (!this.#open) return;
    this.#inbox.pause();
    this.#ws.pause();
  }

  resume(): void {
    if (this.#inbox.resume() && this.#open) this.#ws.resume();
  }

  close(code: number, reason: string): void {
    if (this.#open) this.#ws.close(code, reason);
  }

  terminate(): void {
    this.#ws.terminate();
  }

  /**
   * Called twice per idle period. Terminates the connection if nothing was received since the previous call. Paused
   * connections are skipped, because their pongs are not being read.
   */
  checkPeer(): void {
    if (!this.#open || this.#ws.isPaused) return;
    if (!this.#heard) {
      this.#ws.terminate();
      return;
    }
    this.#heard = false;
    this.#ws.ping();
  }
}
