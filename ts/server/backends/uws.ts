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
// - With TLS, sending from a message's callback can discard input, so `TlsSendScheduler` postpones it.
// - An HTTP write that overflows the cork buffer is lost if the socket is full, so streams are written in pieces.
// - Unread HTTP responses are buffered without limit, so bodies are sent with `tryEnd`; see uws-unread-responses.ts.
// - All pipelined requests of a read are delivered at once, so those without a token are limited by deferring responses.
import { type AddressInfo, createServer } from 'node:net';
import { CERTIFICATE_NOT_REQUESTED } from '../../kv/auth/access-control.js';
import { IDLE_SECONDS, type ServerLimits } from '../limits.js';
import type { BackendHandlers, BackendOptions, HttpBackend } from './backend.js';
import { BodyCollector } from './body.js';
import { listenError } from './listen-error.js';
import { TurnBudget } from './turn-budget.js';
import { TlsSendScheduler, UwsConnection } from './uws-connection.js';
import { UwsBackendRequest, UwsBackendResponse } from './uws-http.js';
import { LISTEN_EXCLUSIVELY, type Uws, type UwsApp, type UwsRequest, type UwsResponse } from './uws-loader.js';

/**
 * The limit on attempts to listen when port 0 (any free port) is requested. An attempt fails if another process takes
 * the port that `probePort` has found.
 */
const PORT_ATTEMPTS_MAX = 8;

/**
 * Per-socket data. uWebSockets.js makes a shallow copy of this object, so the connection is a field of it: that way,
 * the connection itself is not copied.
 */
interface UserData {
  readonly connection: UwsConnection;
}

/** Provided by backends/uws-fallback.ts. */
interface UwsHooks {
  /** Creates an app, with the current certificate if there is one. */
  createApp(): UwsApp;
  /** Returns true if a client without a token may have a certificate that would authenticate it. */
  mayNeedCertificates(): boolean;
  onSocketCountChange(): void;
}

export class UwsBackend implements HttpBackend {
  readonly kind = 'uws';
  readonly reason = 'it is installed and supports this configuration';
  /** The address to which the host has resolved. */
  ipAddress: string;
  /** The number of TCP connections, including WebSocket connections and those in their TLS handshake. */
  socketCount = 0;
  webSocketCount = 0;
  readonly #uws: Uws;
  /** The app (uWebSockets.js's name for a server instance) that is currently listening. */
  #app: UwsApp;
  /** All open apps, including those with an old certificate, and their connection counts. */
  readonly #apps = new Map<UwsApp, { sockets: number }>();
  readonly #hooks: UwsHooks;
  readonly #sendScheduler: TlsSendScheduler | undefined;
  readonly #options: BackendOptions;
  readonly #limits: ServerLimits;
  readonly #bodyCollector: BodyCollector;
  readonly #handlers: BackendHandlers;
  readonly #budget = new TurnBudget();
  #listenSocket: unknown;
  #port = 0;
  #closed = false;

  constructor(uws: Uws, options: BackendOptions, handlers: BackendHandlers, hooks: UwsHooks) {
    this.ipAddress = options.host;
    this.#hooks = hooks;
    this.#sendScheduler = options.tls && new TlsSendScheduler();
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
    const app = this.#hooks.createApp();
    const appStats = { sockets: 0 };
    this.#apps.set(app, appStats);
    const onSocketChange = (response: UwsResponse, change: number): void => {
      this.#countSockets(appStats, change);
      if (change > 0 && this.socketCount > limits.socketsMax) response.close();
    };
    // Despite its name, `filter` registers a listener: `change` is 1 when a socket opens, and -1 when it closes.
    app.filter(onSocketChange);
    app.ws<UserData>(options.webSocketPath, {
      maxPayloadLength: options.frameBytesMax,
      maxBackpressure: limits.bufferedBytesMax,
      closeOnBackpressureLimit: true,
      idleTimeout: IDLE_SECONDS,
      sendPingsAutomatically: true,
      compression: uws.DISABLED,
      upgrade: (response, request, context) => this.#upgrade(response, request, context),
      open: (socket) => {
        const { connection } = socket.getUserData();
        this.webSocketCount += 1;
        connection.onOpen(socket, handlers.onOpen(connection));
      },
      message: (socket, message, isBinary) =>
        socket.getUserData().connection.onMessage(new Uint8Array(message), isBinary),
      drain: (socket) => {
        const { connection } = socket.getUserData();
        setImmediate(() => connection.onDrain());
      },
      close: (socket, code) => {
        this.webSocketCount -= 1;
        // The `app.filter` callback above counts opened and closed sockets, but is not called when a WebSocket closes.
        this.#countSockets(appStats, -1);
        socket.getUserData().connection.onClose(code);
      },
    });
    return app.any('/*', (response, request) => this.#onRequest(response, request));
  }

  #onRequest(nativeResponse: UwsResponse, nativeRequest: UwsRequest): void {
    const isHead = nativeRequest.getCaseSensitiveMethod() === 'HEAD';
    const response = new UwsBackendResponse(nativeResponse, isHead, this.#limits.httpIdleMs);
    const request = new UwsBackendRequest(nativeRequest, nativeResponse, response, this.#bodyCollector);
    request.certificate = this.#certificate;
    response.closesIfUnavailable = request.certificate !== undefined;
    if (request.hasConflictingLengths) {
      this.#limitUnauthenticated(response);
      response.send(400, { Connection: 'close' }, 'the request has conflicting Content-Length headers\n');
      return;
    }
    this.#handlers.onRequest(request, response);
    if (request.isAuthenticated) return;
    // The HTTP API responds in a microtask at the earliest, so this is not too late.
    response.hasUnreadChunks = request.header('transfer-encoding') !== '';
    this.#limitUnauthenticated(response);
  }

  /**
   * The library cannot stop in the middle of a read, but it closes a connection whose next request arrives before the
   * response. Deferring the response therefore ends a long pipeline, and only delays a client that does not pipeline.
   */
  #limitUnauthenticated(response: UwsBackendResponse): void {
    if (this.#budget.tryStep()) return;
    // The library would go on parsing chunks while the response waits.
    if (response.hasUnreadChunks) response.destroy();
    else this.#budget.enqueue(response.deferSend());
  }

  get #certificate(): string | undefined {
    return this.#hooks.mayNeedCertificates() ? CERTIFICATE_NOT_REQUESTED : undefined;
  }

  get port(): number {
    return this.#port;
  }

  /** @throws EraftError ERAFT_PORT_IN_USE or ERAFT_IO if the port cannot be bound. */
  async listen(): Promise<void> {
    const { host, port } = this.#options;
    for (let attempt = 1; !this.#listenSocket; attempt += 1) {
      const probe = await probePort(host, port);
      this.ipAddress = probe.address;
      if (probe.error === undefined) this.#listenAt(probe.port);
      // Another process may have taken the port after the probe.
      const shouldRetry = probe.error === undefined && port === 0 && attempt < PORT_ATTEMPTS_MAX;
      // On success, the loop's condition ends the loop.
      if (this.#listenSocket || shouldRetry) continue;
      this.#closed = true;
      this.#app.close();
      throw listenError(host, port, probe.error ?? Object.assign(new Error('taken'), { code: 'EADDRINUSE' }));
    }
  }

  /**
   * Moves the port to a new app with the current certificate, or throws. The library's `addServerName` is no
   * alternative, because clients that connect to an IP address send no server name.
   */
  replaceApp(): void {
    const newApp = this.#newApp();
    if (this.#listenSocket) this.#uws.us_listen_socket_close(this.#listenSocket);
    this.#app = newApp;
    this.#listenAt(this.#port);
    for (const [app, { sockets }] of this.#apps)
      if (app !== newApp && sockets === 0 && this.#apps.delete(app)) app.close();
    if (!this.#listenSocket)
      throw new Error(`uWebSockets.js could not rebind port ${this.#port} after reloading the certificate`);
  }

  /** Sets `#listenSocket`, to a falsy value on failure. `listen` calls its callback synchronously. */
  #listenAt(port: number): void {
    this.#app.listen(this.ipAddress, port, LISTEN_EXCLUSIVELY, (listenSocket) => {
      this.#listenSocket = listenSocket;
    });
    if (this.#listenSocket) this.#port = this.#uws.us_socket_local_port(this.#listenSocket);
  }

  stopListening(): void {
    if (!this.#listenSocket) return;
    this.#uws.us_listen_socket_close(this.#listenSocket);
    this.#listenSocket = undefined;
  }

  async close(): Promise<void> {
    // Immediates run in order, so the scheduler sends the last responses and close frames first.
    if (this.#sendScheduler?.waiting !== undefined) await new Promise((resolve) => setImmediate(resolve));
    if (this.#closed) return;
    this.#closed = true;
    this.stopListening();
    for (const app of this.#apps.keys()) app.close();
  }

  #countSockets(appStats: { sockets: number }, change: number): void {
    appStats.sockets += change;
    this.socketCount += change;
    this.#hooks.onSocketCountChange();
  }

  #upgrade(response: UwsResponse, request: UwsRequest, context: unknown): void {
    const remote = Buffer.from(response.getRemoteAddressAsText()).toString();
    const rejection = this.#handlers.checkUpgrade({
      remote,
      certificate: this.#certificate,
      header: (name) => request.getHeader(name),
    });
    if (rejection !== undefined) {
      const refusal = new UwsBackendResponse(response, /* isHeadRequest */ false, this.#limits.httpIdleMs);
      this.#limitUnauthenticated(refusal);
      refusal.send(rejection.status, { 'Content-Type': 'text/plain', Connection: 'close' }, rejection.body);
      return;
    }
    const authorization = request.getHeader('authorization');
    response.upgrade(
      { connection: new UwsConnection(this.#options, authorization, this.#sendScheduler) },
      request.getHeader('sec-websocket-key'),
      request.getHeader('sec-websocket-protocol'),
      request.getHeader('sec-websocket-extensions'),
      context,
    );
  }
}

/**
 * Briefly binds the port with node:net, and returns the bound port or the error. This is needed for two reasons.
 * uWebSockets.js does not report why it failed to listen. It also sets SO_REUSEADDR only for explicit ports, so a port
 * that it picks itself stays unusable for a minute after closing.
 */
function probePort(host: string, port: number): Promise<{ address: string; port: number; error?: Error }> {
  return new Promise((resolve) => {
    const probe = createServer();
    probe.once('error', (error) => resolve({ address: host, port, error }));
    probe.listen({ host, port, exclusive: true }, () => {
      const bound = probe.address() as AddressInfo;
      probe.close(() => resolve(bound));
    });
  });
}
