// Serves with uWebSockets.js, and falls back to the `ws` backend as soon as the node needs something that the library
// lacks. `ws` then accepts all new connections until the server closes. Existing connections stay open.
//
// There are three such cases:
// - A user may authenticate with a certificate. The library does not reveal client certificates, so it requests none.
// - Many connections may be stalled in their handshake, or may never authenticate. `ws` closes the oldest of them to
//   admit new clients, whereas the library cannot identify them, and would let them take all sockets.
// - The library cannot use a reloaded certificate.
import type { Logger } from '../../base/logger.js';
import type { BackendHandlers, BackendKind, BackendOptions, HttpBackend } from './backend.js';
import { UwsBackend } from './uws.js';
import type { Uws } from './uws-loader.js';
import { createTlsApp } from './uws-tls-app.js';
import { openWsBackend, pendingHandshakesMax, type WsBackend } from './ws.js';

const LISTEN_RETRY_MS = 1_000;
/** Without TLS, `ws` takes over while this share of `socketsMax` is still free for its connections. */
const FALLBACK_SOCKET_SHARE = 1 / 16;

export class UwsFallbackBackend implements HttpBackend {
  kind: BackendKind = 'uws';
  reason: string;
  readonly #options: BackendOptions;
  readonly #handlers: BackendHandlers;
  readonly #logger: Logger;
  readonly #uws: UwsBackend;
  #ws: WsBackend | undefined;
  #openingWs: Promise<void> | undefined;
  #retryTimer: NodeJS.Timeout | undefined;
  #stopWatchingTls: (() => void) | undefined;
  #hasCertificateUsers: boolean | undefined = false;
  #isStopped = false;

  /** @throws UwsUnusableError if the library does not support the TLS settings. */
  constructor(uws: Uws, options: BackendOptions, handlers: BackendHandlers, logger: Logger) {
    this.#options = options;
    this.#handlers = handlers;
    this.#logger = logger;
    const { tls } = options;
    this.#uws = new UwsBackend(uws, options, handlers, {
      createApp: () => (tls === undefined ? uws.App() : createTlsApp(uws, tls)),
      mayNeedCertificates: () => this.#hasCertificateUsers !== false,
      onSocketCountChange: () => this.#onSocketCountChange(),
    });
    this.reason = this.#uws.reason;
  }

  get port(): number {
    return this.#uws.port;
  }

  async listen(): Promise<void> {
    const { tls } = this.#options;
    const credentials = tls?.credentials;
    await this.#uws.listen();
    this.#stopWatchingTls = tls?.watch(() => this.#reloadCertificate());
    if (tls?.credentials !== credentials) this.#reloadCertificate();
  }

  setHasCertificateUsers(hasUsers: boolean | undefined): void {
    // Without a CA, no backend accepts client certificates.
    this.#hasCertificateUsers = this.#options.tls?.hasCa === true && hasUsers;
    if (this.#hasCertificateUsers)
      this.#fallBack('a user may authenticate with a certificate, which uWebSockets.js cannot read');
  }

  stopListening(): void {
    this.#isStopped = true;
    clearTimeout(this.#retryTimer);
    this.#stopWatchingTls?.();
    this.#uws.stopListening();
    this.#ws?.stopListening();
  }

  async close(): Promise<void> {
    this.stopListening();
    await this.#openingWs;
    await Promise.all([this.#uws.close(), this.#ws?.close()]);
  }

  #reloadCertificate(): void {
    try {
      this.#uws.replaceApp();
    } catch (error) {
      this.#fallBack((error as Error).message);
    }
  }

  #onSocketCountChange(): void {
    const { socketCount, webSocketCount } = this.#uws;
    this.#ws?.reserveSockets(socketCount);
    // The library does not report the end of a handshake, so only WebSocket connections are known to be past it.
    const { limits, tls } = this.#options;
    const pendingMax = pendingHandshakesMax(limits);
    if (socketCount - webSocketCount <= pendingMax) return;
    if (tls !== undefined)
      this.#fallBack(
        `more than ${pendingMax} HTTP connections or TLS handshakes were open, and uWebSockets.js cannot limit handshakes`,
      );
    else if (limits.socketsMax - socketCount <= Math.ceil(limits.socketsMax * FALLBACK_SOCKET_SHARE))
      this.#fallBack(
        `${socketCount} of ${limits.socketsMax} connections were open, and uWebSockets.js cannot close those without a token`,
      );
  }

  #fallBack(reason: string): void {
    if (this.kind === 'ws' || this.#isStopped) return;
    this.kind = 'ws';
    this.reason = reason;
    this.#logger.info(`new connections use the built-in web server, because ${reason}`);
    this.#stopWatchingTls?.();
    this.#uws.stopListening();
    this.#openWs();
  }

  /**
   * Starts the `ws` backend on the same port, and retries on failure. Passing the resolved IP address avoids a DNS
   * lookup, so the port is bound again before the event loop continues.
   */
  #openWs(): void {
    const options = { ...this.#options, host: this.#uws.ipAddress, port: this.port };
    this.#openingWs = openWsBackend(options, this.#handlers, this.reason, this.#logger).then(
      (ws) => {
        this.#ws = ws;
        ws.reserveSockets(this.#uws.socketCount);
        if (this.#isStopped) ws.stopListening();
      },
      (error: unknown) => {
        if (this.#isStopped) return;
        this.#logger.error('cannot listen for clients; retrying', { error });
        this.#retryTimer = setTimeout(() => this.#openWs(), LISTEN_RETRY_MS);
      },
    );
  }
}
