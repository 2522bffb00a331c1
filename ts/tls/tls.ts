// Loads certificates, and makes and accepts TLS connections with a verified remote identity.
//
// This directory does not decide cluster membership (ts/multiraft) or client permissions
// (ts/kv/auth/access-control.ts), and does not issue certificates (ts/cli/certificate-authority.ts). It imports only
// from ts/base. Other modules get a `TlsContext` from load.ts, so that node:tls is loaded only if TLS is in use.
//
// Start here, then read acceptor.ts for incoming connections and identity.ts for certificate identities.
import { isIP, type TcpSocketConnectOpts } from 'node:net';
import { checkServerIdentity, connect, type PeerCertificate, type TLSSocket } from 'node:tls';
import { isDeepStrictEqual } from 'node:util';
import type { Clock, Timer } from '../base/clock.js';
import { EraftError } from '../base/errors.js';
import type { Logger } from '../base/logger.js';
import { SharedNumber } from '../base/shared-numbers.js';
import { type ReloadListener, TlsAcceptor, type TlsAcceptorOptions, type TlsCredentialSource } from './acceptor.js';
import { credentialsFromPem, type PemTexts, readPems, type TlsCredentials } from './credentials.js';
import { findDroppedHosts } from './hosts.js';
import { ANY_NODE, certificateNodeId, checkNodeIdentity } from './identity.js';
import { type ClientCerts, type ClientTlsOptions, isPath, PEM_FIELDS, type TlsOptions } from './options.js';
import { verifyWithSelfHandshake } from './self-test.js';
import type { TlsStatus } from './status.js';

/**
 * The files are polled, because only rereading them detects changes on every file system and through swapped symlinks.
 */
const POLL_INTERVAL_MS = 1_000;

export type AnyTlsOptions = ClientTlsOptions & Pick<TlsOptions, 'optional' | 'clientCerts'>;

/** Receives reloaded credentials before anything uses them. Throws if they are unusable, which keeps the old ones. */
type PrepareReload = (credentials: TlsCredentials) => void | Promise<void>;

/** What a listener thread needs to accept the same connections. */
export interface TlsCopy {
  readonly options: AnyTlsOptions;
  readonly pems: PemTexts;
  readonly plainConnectionsMemory: SharedArrayBuffer;
}

export interface TlsDeps {
  /** Whether other nodes will verify this node's certificate. */
  readonly hasPeers: boolean;
  readonly clock: Clock;
  readonly logger: Logger;
}

/** The current certificate and trusted CAs of a node or client. They are reloaded when their files change. */
export class TlsContext implements TlsCredentialSource {
  readonly options: AnyTlsOptions;
  readonly hasCa: boolean;
  readonly clientCerts: ClientCerts;
  readonly isOptional: boolean;
  readonly clock: Clock;
  readonly logger: Logger;
  credentials: TlsCredentials;
  /** The number of open plaintext connections, over all acceptors and copies. */
  readonly plainConnections: SharedNumber;
  readonly #plainConnectionsMemory: SharedArrayBuffer;
  /** A copy does not read the files. It gets their changes from `adopt`. */
  readonly #isCopy: boolean;
  /** The node id that a reloaded certificate must keep. Undefined if there are no peers to verify it. */
  readonly #expectedNodeId: number | undefined;
  readonly #watchers = new Map<ReloadListener, PrepareReload | undefined>();
  #timer: Timer | undefined;
  /** The result of the last poll: the file contents, or the error message if they could not be read. */
  #lastRead: PemTexts | string | undefined;
  #reloadError: string | undefined;

  private constructor(options: AnyTlsOptions, pems: PemTexts, { hasPeers, clock, logger }: TlsDeps, copied?: TlsCopy) {
    this.#isCopy = copied !== undefined;
    this.#plainConnectionsMemory =
      copied?.plainConnectionsMemory ?? new SharedArrayBuffer(Float64Array.BYTES_PER_ELEMENT);
    this.plainConnections = new SharedNumber(this.#plainConnectionsMemory);
    this.options = options;
    this.hasCa = options.ca !== undefined;
    this.clientCerts = options.clientCerts ?? 'off';
    this.isOptional = options.optional === true;
    this.clock = clock;
    this.logger = logger;
    // The first certificate may have any node id. Reloaded certificates must then keep that id.
    this.credentials = credentialsFromPem(options, pems, hasPeers ? ANY_NODE : undefined);
    this.#expectedNodeId = hasPeers ? this.credentials.nodeId : undefined;
  }

  /** @throws {@link EraftError} `ERAFT_TLS` if the certificates are unusable. */
  static async load(options: AnyTlsOptions, deps: TlsDeps): Promise<TlsContext> {
    const tls = new TlsContext({ ...options }, await readPems(options), deps);
    if (deps.hasPeers) await verifyWithSelfHandshake(tls.credentials);
    return tls;
  }

  static fromCopy(copy: TlsCopy, clock: Clock, logger: Logger): TlsContext {
    return new TlsContext(copy.options, copy.pems, { hasPeers: false, clock, logger }, copy);
  }

  get copy(): TlsCopy {
    return { options: this.options, pems: this.credentials.pems, plainConnectionsMemory: this.#plainConnectionsMemory };
  }

  get status(): TlsStatus {
    return {
      name: this.credentials.commonName,
      expiresAt: new Date(this.credentials.expiresAt).toISOString(),
      optional: this.isOptional,
      clientCerts: this.clientCerts,
      plainConnections: this.plainConnections.value,
      ...(this.#reloadError === undefined ? {} : { problem: this.#reloadError }),
    };
  }

  /**
   * Registers a reload listener, and returns a function that removes it. The files are polled only while there is a
   * listener.
   */
  watch(onReload: ReloadListener = () => undefined, prepare?: PrepareReload): () => void {
    this.#watchers.set(onReload, prepare);
    const hasFiles = !this.#isCopy && PEM_FIELDS.some((field) => isPath(this.options[field]));
    if (this.#timer === undefined && hasFiles) this.#schedulePoll();
    return () => void this.#watchers.delete(onReload);
  }

  /**
   * Opens a TLS connection. Data that is written to it is held until the server is verified.
   *
   * @param expectedNodeId - The certificate must be for this node, and the host name is not checked. With
   *   `ANY_NODE`, it must be for a node and match the host. If omitted, it only has to match the host.
   */
  connect(target: TcpSocketConnectOpts & { readonly host: string }, expectedNodeId?: number): TLSSocket {
    const checkIdentity = (host: string, certificate: PeerCertificate): Error | undefined => {
      const problem =
        expectedNodeId === undefined ? undefined : checkNodeIdentity(certificateNodeId(certificate), expectedNodeId);
      if (problem !== undefined) return new EraftError('ERAFT_TLS', `its certificate ${problem}`);
      const isIdentifiedById = expectedNodeId !== undefined && expectedNodeId !== ANY_NODE;
      return isIdentifiedById ? undefined : checkServerIdentity(host, certificate);
    };
    return connect({
      ...target,
      ...(isIP(target.host) === 0 ? { servername: target.host } : {}),
      secureContext: this.credentials.context,
      rejectUnauthorized: true, // Overrides NODE_TLS_REJECT_UNAUTHORIZED.
      checkServerIdentity: checkIdentity,
    }).setNoDelay(true);
  }

  /** Creates the acceptor for one listener. Close it together with the listener. */
  createAcceptor(options: TlsAcceptorOptions): TlsAcceptor {
    return new TlsAcceptor(this, this.clock, this.logger, options);
  }

  #schedulePoll(): void {
    this.#timer = this.clock.after(POLL_INTERVAL_MS, async () => {
      if (this.#watchers.size > 0) await this.#pollFiles();
      this.#timer = undefined;
      if (this.#watchers.size > 0) this.#schedulePoll();
    });
  }

  /**
   * Reloads the files once two consecutive polls read the same contents, because a partly written CA bundle can look
   * valid.
   */
  async #pollFiles(): Promise<void> {
    const previous = this.#lastRead;
    const current = await readPems(this.options).catch((error: Error) => error.message);
    this.#lastRead = current;
    if (!isDeepStrictEqual(current, previous)) return;
    const problem = typeof current === 'string' ? current : await this.#reload(current);
    if (problem !== undefined && problem !== this.#reloadError)
      this.logger.warn('cannot load the changed TLS files; continuing with the previous ones', { reason: problem });
    this.#reloadError = problem;
  }

  /** Validates and activates new PEM texts. @throws If they are unusable. */
  async adopt(pems: PemTexts): Promise<void> {
    const old = this.credentials;
    const credentials = credentialsFromPem(this.options, pems, this.#expectedNodeId);
    if (this.#expectedNodeId !== undefined) await verifyWithSelfHandshake(credentials);
    for (const prepare of this.#watchers.values()) await prepare?.(credentials);
    this.credentials = credentials;
    const caRemoved = old.caFingerprints.some((fingerprint) => !credentials.caFingerprints.includes(fingerprint));
    for (const watcher of this.#watchers.keys()) watcher(caRemoved);
  }

  /** Returns an error message, or undefined on success. */
  async #reload(pems: PemTexts): Promise<string | undefined> {
    const old = this.credentials;
    if (isDeepStrictEqual(pems, old.pems)) return undefined;
    try {
      await this.adopt(pems);
      const hosts = findDroppedHosts(old.pems.cert, pems.cert).join(', ');
      if (hosts !== '')
        this.logger.warn('the new certificate omits hosts of the previous one; reissue it if clients use them', {
          hosts,
        });
    } catch (error) {
      this.credentials = old; // A listener may have thrown after the switch. The next poll then retries.
      return (error as Error).message;
    }
    this.logger.info('reloaded the TLS files', { event: 'tls-reloaded', name: this.credentials.commonName });
    return undefined;
  }
}
