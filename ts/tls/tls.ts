// Loads certificates, and makes and accepts TLS connections with a verified remote identity.
//
// This directory does not decide cluster membership (ts/host) or client permissions (ts/kv/access/access.ts), and does
// not issue certificates (ts/cli/authority.ts). It imports only from ts/base. Other modules get a `TlsContext` from
// load.ts, so that node:tls is loaded only if TLS is in use.
//
// Start here, then read acceptor.ts for incoming connections and identity.ts for certificate identities.
import { isIP, type TcpSocketConnectOpts } from 'node:net';
import { checkServerIdentity, connect, type PeerCertificate, type TLSSocket } from 'node:tls';
import { isDeepStrictEqual } from 'node:util';
import type { Clock, Timer } from '../base/clock.js';
import { EraftError } from '../base/errors.js';
import type { Logger } from '../base/logger.js';
import { Gate, type GateOptions } from './gate.js';
import { nodeIn, whyNotNode } from './identity.js';
import { type Material, materialOf, readTexts, type Texts } from './material.js';
import { type ClientTlsOptions, isPath, PARTS, type TlsOptions } from './options.js';
import type { TlsStatus } from './status.js';
import { tryAsPeer } from './trial.js';

/**
 * The files are polled, because only rereading them detects changes on every file system and through swapped symlinks.
 */
const LOOK_MS = 1_000;

export type AnyTlsOptions = ClientTlsOptions & Pick<TlsOptions, 'optional' | 'requireClientCert'>;

export interface TlsSurroundings {
  /** Whether other nodes will verify this node's certificate. */
  readonly hasPeers: boolean;
  readonly clock: Clock;
  readonly logger: Logger;
}

/** @param caRemoved - True if a CA is no longer trusted, so that existing connections must authenticate again. */
export type OnRenewal = (trustsLess: boolean) => void;

/** The current certificate and trusted CAs of a node or client. They are reloaded when their files change. */
export class Tls {
  readonly options: AnyTlsOptions;
  readonly clock: Clock;
  readonly logger: Logger;
  material: Material;
  /** The number of open plaintext connections, over all acceptors. */
  plainConnections = 0;
  readonly #node: number | undefined;
  readonly #watchers = new Set<OnRenewal>();
  #timer: Timer | undefined;
  /** The result of the last poll: the file contents, or the error message if they could not be read. */
  #seen: Texts | string = '';
  #problem = '';

  private constructor(options: AnyTlsOptions, texts: Texts, { hasPeers, clock, logger }: TlsSurroundings) {
    this.options = options;
    this.clock = clock;
    this.logger = logger;
    this.material = materialOf(options, texts, hasPeers ? 0 : undefined);
    this.#node = hasPeers ? this.material.node : undefined;
  }

  /** @throws {@link EraftError} `ERAFT_TLS` if the certificates are unusable. */
  static async load(options: AnyTlsOptions, surroundings: TlsSurroundings): Promise<Tls> {
    const tls = new Tls({ ...options }, await readTexts(options), surroundings);
    if (surroundings.hasPeers) await tryAsPeer(tls.material);
    return tls;
  }

  get isOptional(): boolean {
    return this.options.optional === true;
  }

  get status(): TlsStatus {
    return {
      name: this.material.name,
      expiresAt: new Date(this.material.expiresAt).toISOString(),
      optional: this.isOptional,
      plainConnections: this.plainConnections,
      ...(this.#problem === '' ? {} : { problem: this.#problem }),
    };
  }

  /**
   * Registers a reload listener, and returns a function that removes it. The files are polled only while there is a
   * listener.
   */
  watch(onRenewal: OnRenewal = () => undefined): () => void {
    this.#watchers.add(onRenewal);
    if (this.#timer === undefined && PARTS.some((part) => isPath(this.options[part]))) this.#lookLater();
    return () => void this.#watchers.delete(onRenewal);
  }

  /**
   * Opens a TLS connection. Data that is written to it is held until the server is verified.
   *
   * @param expectedNodeId - If nonzero, the certificate must be for this node, and the host name is not checked. If
   *   zero, it must be for any node and match the host. If omitted, it only has to match the host.
   */
  connect(target: TcpSocketConnectOpts & { readonly host: string }, node?: number): TLSSocket {
    const check = (host: string, certificate: PeerCertificate): Error | undefined => {
      const fault = node === undefined ? '' : whyNotNode(nodeIn(certificate), node);
      if (fault !== '') return new EraftError('ERAFT_TLS', `its certificate ${fault}`);
      return node ? undefined : checkServerIdentity(host, certificate);
    };
    return connect({
      ...target,
      ...(isIP(target.host) === 0 ? { servername: target.host } : {}),
      secureContext: this.material.context,
      rejectUnauthorized: true, // Overrides NODE_TLS_REJECT_UNAUTHORIZED.
      checkServerIdentity: check,
    }).setNoDelay(true);
  }

  /** Creates the acceptor for one listener. Close it together with the listener. */
  gate(options: GateOptions): Gate {
    return new Gate(this, options);
  }

  #lookLater(): void {
    this.#timer = this.clock.after(LOOK_MS, async () => {
      if (this.#watchers.size > 0) await this.#look();
      this.#timer = undefined;
      if (this.#watchers.size > 0) this.#lookLater();
    });
  }

  /**
   * Reloads the files once two consecutive polls read the same contents, because a partly written CA bundle can look
   * valid.
   */
  async #look(): Promise<void> {
    const before = this.#seen;
    const seen = await readTexts(this.options).catch((error: Error) => error.message);
    this.#seen = seen;
    if (!isDeepStrictEqual(seen, before)) return;
    const problem = typeof seen === 'string' ? seen : await this.#take(seen);
    if (problem !== '' && problem !== this.#problem)
      this.logger.warn('cannot load the changed TLS files; continuing with the previous ones', { why: problem });
    this.#problem = problem;
  }

  /** Validates and activates new PEM texts. Returns an error message, or '' on success. */
  async #take(texts: Texts): Promise<string> {
    const old = this.material;
    if (isDeepStrictEqual(texts, old.texts)) return '';
    try {
      const material = materialOf(this.options, texts, this.#node);
      if (this.#node !== undefined) await tryAsPeer(material);
      this.material = material;
      const trustsLess = old.authorities.some((each) => !this.material.authorities.includes(each));
      for (const watcher of this.#watchers) watcher(trustsLess);
    } catch (error) {
      this.material = old; // The next poll then retries.
      return (error as Error).message;
    }
    this.logger.info('reloaded the TLS files', { event: 'tls-reloaded', name: this.material.name });
    return '';
  }
}
