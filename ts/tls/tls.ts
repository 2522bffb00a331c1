// ts/tls: certificates, and connections that are made with them.
//
// In:   PEM or its files; accepted sockets; places to dial. Out: sockets whose other end is checked, and who that is.
// Not:  who is a member (ts/host), what a client may do (ts/kv/access/access.ts), making certificates (ts/cli/authority.ts).
// May import: ts/base. Others get a `Tls` from load.ts, so that node:tls is loaded only by who uses it.
// Start here, then gate.ts (accepting) and identity.ts (who speaks).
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

/** Reading is the one way that notices a change on every file system, and behind swapped links. */
const LOOK_MS = 1_000;

export type AnyTlsOptions = ClientTlsOptions & Pick<TlsOptions, 'optional' | 'requireClientCert'>;

export interface TlsSurroundings {
  /** Other nodes are going to check the certificate. */
  readonly hasPeers: boolean;
  readonly clock: Clock;
  readonly logger: Logger;
}

/** @param trustsLess - an authority was taken away: whom it has vouched for must show a certificate again */
export type OnRenewal = (trustsLess: boolean) => void;

/** The certificate and the authorities of a node or a client, as they are now. */
export class Tls {
  readonly options: AnyTlsOptions;
  readonly clock: Clock;
  readonly logger: Logger;
  material: Material;
  /** At all of its gates. */
  plainConnections = 0;
  readonly #node: number | undefined;
  readonly #watchers = new Set<OnRenewal>();
  #timer: Timer | undefined;
  /** At the last look: the files, or why they could not be read. */
  #seen: Texts | string = '';
  #problem = '';

  private constructor(options: AnyTlsOptions, texts: Texts, { hasPeers, clock, logger }: TlsSurroundings) {
    this.options = options;
    this.clock = clock;
    this.logger = logger;
    this.material = materialOf(options, texts, hasPeers ? 0 : undefined);
    this.#node = hasPeers ? this.material.node : undefined;
  }

  /** @throws EraftError (rejects) ERAFT_TLS */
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

  /** The files are read as long as somebody watches. @returns how to stop */
  watch(onRenewal: OnRenewal = () => undefined): () => void {
    this.#watchers.add(onRenewal);
    if (this.#timer === undefined && PARTS.some((part) => isPath(this.options[part]))) this.#lookLater();
    return () => void this.#watchers.delete(onRenewal);
  }

  /**
   * Nothing that is written leaves before the other end is checked.
   *
   * @param node - who has to answer, wherever it lives. 0: any node that lives at this host. Default: any server of this host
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
      rejectUnauthorized: true, // whatever NODE_TLS_REJECT_UNAUTHORIZED says
      checkServerIdentity: check,
    }).setNoDelay(true);
  }

  /** For the connections that a port accepts. Close it with the port. */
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

  /** Only what is found twice counts: a file of several authorities that is being written can look whole. */
  async #look(): Promise<void> {
    const before = this.#seen;
    const seen = await readTexts(this.options).catch((error: Error) => error.message);
    this.#seen = seen;
    if (!isDeepStrictEqual(seen, before)) return;
    const problem = typeof seen === 'string' ? seen : await this.#take(seen);
    if (problem !== '' && problem !== this.#problem)
      this.logger.warn('the TLS files cannot be used: going on with the old ones', { why: problem });
    this.#problem = problem;
  }

  /** @returns why not; '': they are in use */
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
      this.material = old; // so it is tried again
      return (error as Error).message;
    }
    this.logger.info('new TLS files are in use', { event: 'tls-reloaded', name: this.material.name });
    return '';
  }
}
