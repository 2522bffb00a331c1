// The HTTP backend on uWebSockets.js. The library's pitfalls and their workarounds:
// - A pending request without an onAborted handler crashes the process, so that handler is set first.
// - Using a response or socket after it has ended throws, so `#isUnwritable` or `#ws` is checked before every use.
// - A message's bytes are valid only during its callback, so they are copied if they are needed later.
// - Data sent during a drain event is never reported as drained, so the event is delivered asynchronously.
// - `send` returns 2 if it dropped the message, in which case the connection is closed.
// - A socket cannot be paused, so frames are queued instead, and the connection is closed if the queue overflows.
// - By default two listeners can share a port, so LISTEN_EXCLUSIVELY is set.
// - An app's certificate cannot change, so a new app takes over the port while the old one keeps its connections.
// - The last of two different Content-Length headers wins, so such requests are rejected here.
import { type AddressInfo, createServer } from 'node:net';
import { EraftError } from '../../base/errors.js';
import { isPath } from '../../tls/options.js';
import type { TlsContext } from '../../tls/tls.js';
import type { RequestMemory } from '../flow-control.js';
import { FrameInbox, INBOX_FULL } from '../flow-control.js';
import type { ServerLimits } from '../limits.js';
import type { BackendHandlers, BackendOptions, BackendSocket, ConnectionEvents, HttpBackend } from './backend.js';
import { BodyCollector } from './body.js';
import { listenError } from './listen-error.js';
import { statusLine, UwsBackendRequest, UwsBackendResponse } from './uws-http.js';
import {
  LISTEN_EXCLUSIVELY,
  loadUws,
  type Uws,
  type UwsApp,
  type UwsRequest,
  type UwsResponse,
  type UwsSocket,
} from './uws-loader.js';

/**
 * The limit on attempts to listen when port 0 (any free port) is requested. An attempt fails if another process takes
 * the port that `probePort` has found.
 */
const PORT_ATTEMPTS_MAX = 8;
/** The result of `UwsSocket.send` for a message that did not fit in the send buffer. */
const SEND_DROPPED = 2;

/**
 * Per-socket data. uWebSockets.js makes a shallow copy of this object, so the connection is a field of it: that way,
 * the connection itself is not copied.
 */
interface UserData {
  readonly connection: UwsConnection;
}

/**
 * @throws EraftError ERAFT_CONFIG if the library does not load; ERAFT_PORT_IN_USE or ERAFT_IO if the port cannot be
 *   bound.
 */
export async function openUwsBackend(options: BackendOptions, handlers: BackendHandlers): Promise<HttpBackend> {
  const backend = new UwsBackend(await loadUws(), options, handlers);
  await backend.listen();
  return backend;
}

class UwsBackend implements HttpBackend {
  readonly kind = 'uws';
  readonly #uws: Uws;
  /** The app (uWebSockets.js's name for a server instance) that is currently listening. */
  #app: UwsApp;
  /** All open apps, including those with an old certificate, and their connection counts. */
  readonly #apps = new Map<UwsApp, { sockets: number }>();
  #stopWatchingTls: (() => void) | undefined;
  readonly #options: BackendOptions;
  readonly #limits: ServerLimits;
  readonly #bodyCollector: BodyCollector;
  readonly #handlers: BackendHandlers;
  #listenSocket: unknown;
  #port = 0;
  #socketCount = 0;
  #closed = false;

  constructor(uws: Uws, options: BackendOptions, handlers: BackendHandlers) {
    this.#uws = uws;
    const { limits } = options;
    this.#options = options;
    this.#limits = limits;
    this.#bodyCollector = new BodyCollector(options.requestMemory, limits.httpRequestMs);
    this.#handlers = handlers;
    this.#app = this.#newApp();
  }

  #newApp(): UwsApp {
    const [uws, options, limits, handlers] = [this.#uws, this.#options, this.#limits, this.#handlers];
    const app = options.tls === undefined ? uws.App() : uws.SSLApp(tlsFileOptions(options.tls));
    const appStats = { sockets: 0 };
    this.#apps.set(app, appStats);
    // Despite its name, `filter` registers a listener: `change` is 1 when a socket opens, and -1 when it closes.
    app.filter((response, change) => this.#onSocketCountChange(appStats, response, change));
    app.ws<UserData>(options.webSocketPath, {
      maxPayloadLength: options.frameBytesMax,
      maxBackpressure: limits.bufferedBytesMax,
      closeOnBackpressureLimit: true,
      idleTimeout: limits.idleSeconds,
      sendPingsAutomatically: true,
      compression: uws.DISABLED,
      upgrade: (response, request, context) => this.#upgrade(response, request, context),
      open: (socket) => {
        const { connection } = socket.getUserData();
        connection.onOpen(socket, handlers.onOpen(connection));
      },
      message: (socket, message, isBinary) =>
        socket.getUserData().connection.onMessage(new Uint8Array(message), isBinary),
      drain: (socket) => {
        const { connection } = socket.getUserData();
        setImmediate(() => connection.onDrain());
      },
      close: (socket, code) => {
        // The `app.filter` callback above counts opened and closed sockets, but is not called when a WebSocket closes.
        appStats.sockets -= 1;
        this.#socketCount -= 1;
        socket.getUserData().connection.onClose(code);
      },
    });
    return app.any('/*', (response, request) => {
      const isHead = request.getCaseSensitiveMethod() === 'HEAD';
      const backendResponse = new UwsBackendResponse(response, isHead, limits.httpIdleMs);
      const backendRequest = new UwsBackendRequest(request, response, backendResponse, this.#bodyCollector);
      if (backendRequest.hasConflictingLengths)
        backendResponse.send(400, { Connection: 'close' }, 'the request has conflicting Content-Length headers\n');
      else handlers.onRequest(backendRequest, backendResponse);
    });
  }

  get port(): number {
    return this.#port;
  }

  async listen(): Promise<void> {
    const { host, port } = this.#options;
    for (let attempt = 1; !this.#listenSocket; attempt += 1) {
      const probe = await probePort(host, port);
      if (probe.error === undefined) this.#listenAt(probe.port);
      // Another process may have taken the port after the probe.
      const shouldRetry = probe.error === undefined && port === 0 && attempt < PORT_ATTEMPTS_MAX;
      // On success, the loop's condition ends the loop.
      if (this.#listenSocket || shouldRetry) continue;
      this.#closed = true;
      this.#app.close();
      throw listenError(host, port, probe.error ?? Object.assign(new Error('taken'), { code: 'EADDRINUSE' }));
    }
    this.#stopWatchingTls = this.#options.tls?.watch(() => this.#reloadCertificate());
  }

  /**
   * Moves the port to a new app with the current certificate. Throws if that fails, so that `TlsContext.watch` calls
   * this method again.
   */
  #reloadCertificate(): void {
    const newApp = this.#newApp();
    if (this.#listenSocket) this.#uws.us_listen_socket_close(this.#listenSocket);
    this.#app = newApp;
    this.#listenAt(this.#port);
    for (const [app, { sockets }] of this.#apps)
      if (app !== newApp && sockets === 0 && this.#apps.delete(app)) app.close();
    if (!this.#listenSocket) throw new Error(`cannot rebind port ${this.#port} after reloading the certificate`);
  }

  /** Sets `#listenSocket`, to a falsy value on failure. `listen` calls its callback synchronously. */
  #listenAt(port: number): void {
    this.#app.listen(this.#options.host, port, LISTEN_EXCLUSIVELY, (listenSocket) => {
      this.#listenSocket = listenSocket;
    });
    if (this.#listenSocket) this.#port = this.#uws.us_socket_local_port(this.#listenSocket);
  }

  stopListening(): void {
    this.#stopWatchingTls?.();
    if (!this.#listenSocket) return;
    this.#uws.us_listen_socket_close(this.#listenSocket);
    this.#listenSocket = undefined;
  }

  close(): Promise<void> {
    if (!this.#closed) {
      this.#closed = true;
      this.stopListening();
      for (const app of this.#apps.keys()) app.close();
    }
    return Promise.resolve();
  }

  #onSocketCountChange(appStats: { sockets: number }, response: UwsResponse, change: number): void {
    appStats.sockets += change;
    this.#socketCount += change;
    if (change > 0 && this.#socketCount > this.#limits.socketsMax) response.close();
  }

  #upgrade(response: UwsResponse, request: UwsRequest, context: unknown): void {
    const remote = Buffer.from(response.getRemoteAddressAsText()).toString();
    const rejection = this.#handlers.checkUpgrade({ remote, header: (name) => request.getHeader(name) });
    if (rejection !== undefined) {
      response.onAborted(() => undefined);
      response
        .writeStatus(statusLine(rejection.status))
        .writeHeader('Content-Type', 'text/plain')
        .end(rejection.body, /* closeConnection */ true);
      return;
    }
    const authorization = request.getHeader('authorization');
    response.upgrade(
      { connection: new UwsConnection(this.#limits.pausedBytesMax, this.#options.requestMemory, authorization) },
      request.getHeader('sec-websocket-key'),
      request.getHeader('sec-websocket-protocol'),
      request.getHeader('sec-websocket-extensions'),
      context,
    );
  }
}

/** @throws EraftError ERAFT_CONFIG if uWebSockets.js does not support the TLS options. */
function tlsFileOptions({ options }: TlsContext): Parameters<Uws['SSLApp']>[0] {
  const { cert, key, optional, requireClientCert } = options;
  if (isPath(cert) && isPath(key) && !optional && !requireClientCert)
    return { cert_file_name: cert, key_file_name: key };
  const feature = optional
    ? 'accept both plaintext and TLS connections'
    : requireClientCert
      ? 'verify client certificates'
      : 'use a certificate or key that is not a file';
  throw new EraftError('ERAFT_CONFIG', `uWebSockets.js cannot ${feature}. Use the built-in server: --server ws`);
}

/**
 * Briefly binds the port with node:net, and returns the bound port or the error. This is needed for two reasons.
 * uWebSockets.js does not report why it failed to listen. It also sets SO_REUSEADDR only for explicit ports, so a port
 * that it picks itself stays unusable for a minute after closing.
 */
function probePort(host: string, port: number): Promise<{ port: number; error?: Error }> {
  return new Promise((resolve) => {
    const probe = createServer();
    probe.once('error', (error) => resolve({ port, error }));
    probe.listen({ host, port, exclusive: true }, () => {
      const freePort = (probe.address() as AddressInfo).port;
      probe.close(() => resolve({ port: freePort }));
    });
  });
}

class UwsConnection implements BackendSocket {
  readonly authorization: string;
  remote = '';
  readonly copiesOnSend = true;
  readonly #inbox: FrameInbox;
  #ws: UwsSocket<UserData> | undefined;
  #events: ConnectionEvents | undefined;

  constructor(pausedBytesMax: number, requestMemory: RequestMemory, authorization: string) {
    this.authorization = authorization;
    this.#inbox = new FrameInbox(pausedBytesMax, requestMemory, (bytes, isBinary) =>
      this.#events?.onFrame(bytes, isBinary),
    );
  }

  onOpen(ws: UwsSocket<UserData>, events: ConnectionEvents): void {
    this.#ws = ws;
    this.#events = events;
    this.remote = Buffer.from(ws.getRemoteAddressAsText()).toString();
  }

  onMessage(bytes: Uint8Array, isBinary: boolean): void {
    if (!this.#inbox.receive(bytes, isBinary)) this.close(INBOX_FULL.code, INBOX_FULL.reason);
  }

  onDrain(): void {
    this.#events?.onDrain();
  }

  onClose(code: number): void {
    this.#ws = undefined;
    this.#inbox.close();
    this.#events?.onClose(code);
  }

  get bufferedBytes(): number {
    return this.#ws?.getBufferedAmount() ?? 0;
  }

  /** Returns false if the send buffer overflowed, which closes the connection. */
  send(frames: readonly Uint8Array[]): boolean {
    const ws = this.#ws;
    if (ws === undefined) return true;
    let accepted = true;
    const sendAll = (): void => {
      for (const frame of frames) {
        if (this.#ws === undefined) return;
        if (ws.send(frame, /* isBinary */ true) === SEND_DROPPED) {
          accepted = false;
          return;
        }
      }
    };
    if (frames.length === 1) sendAll();
    else ws.cork(sendAll); // combines the frames into one write
    // uWebSockets.js would close the socket only in a later event-loop iteration. Close it now, because no frame may be
    // sent after a dropped one.
    if (!accepted) this.terminate();
    return accepted;
  }

  pause(): void {
    this.#inbox.pause();
  }

  resume(): void {
    this.#inbox.resume();
  }

  close(code: number, reason: string): void {
    this.#ws?.end(code, reason);
  }

  terminate(): void {
    this.#ws?.close();
  }
}
