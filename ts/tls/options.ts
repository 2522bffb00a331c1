// What users say about TLS.
import { EraftError } from '../base/errors.js';
import { demandKnownOptions } from '../base/known-options.js';

/** The path of a PEM file, which is read again when it changes; or PEM itself. */
export type Pem = string | Uint8Array;

export interface ClientTlsOptions {
  /** The authorities to trust. Default: those that Node trusts. */
  readonly ca?: Pem | undefined;
  /** The certificate of this client, with `key`. */
  readonly cert?: Pem | undefined;
  readonly key?: Pem | undefined;
}

export interface TlsOptions {
  /** The authorities whose nodes and clients are believed. Needed when there are other nodes. */
  readonly ca?: Pem | undefined;
  /** The certificate of this node, followed by any intermediates. */
  readonly cert: Pem;
  readonly key: Pem;
  /** Take connections without TLS too, while a running cluster turns it on. Default false. */
  readonly optional?: boolean | undefined;
  /** Refuse clients without a certificate of `ca`. Default false. */
  readonly requireClientCert?: boolean | undefined;
}

export const PARTS = ['ca', 'cert', 'key'] as const;
const FLAGS = ['optional', 'requireClientCert'] as const;

export function isPath(pem: Pem | undefined): pem is string {
  return typeof pem === 'string' && !pem.includes('-----');
}

/** @throws TypeError, EraftError ERAFT_CONFIG */
export function checkClientTls(who: string, tls: ClientTlsOptions, more: readonly string[] = []): void {
  if (typeof tls !== 'object' || tls === null) throw new TypeError('tls must be an object: { ca, cert, key }');
  demandKnownOptions(who, tls, 'tls', { tls: [...PARTS, ...more] });
  for (const part of PARTS) {
    const pem = tls[part];
    if (pem !== undefined && typeof pem !== 'string' && !(pem instanceof Uint8Array))
      throw new TypeError(`tls.${part} must be the path of a PEM file, or PEM`);
  }
  if ((tls.cert === undefined) !== (tls.key === undefined))
    refuse('a certificate needs its key: give both --tls-cert and --tls-key (tls.cert, tls.key)');
}

/** @throws TypeError, EraftError ERAFT_CONFIG */
export function checkTls(who: string, tls: TlsOptions, hasPeers: boolean): void {
  checkClientTls(who, tls, FLAGS);
  for (const flag of FLAGS) {
    if (typeof (tls[flag] ?? false) !== 'boolean') throw new TypeError(`tls.${flag} must be true or false`);
  }
  if (tls.cert === undefined) refuse('to serve with TLS, give --tls-cert and --tls-key (tls.cert, tls.key)');
  if (tls.ca === undefined && (hasPeers || tls.requireClientCert))
    refuse(`to check the certificates of ${hasPeers ? 'other nodes' : 'clients'}, give --tls-ca (tls.ca)`);
  if (tls.optional && tls.requireClientCert)
    refuse('TLS cannot be optional while clients need certificates: leave out one of the two options');
}

function refuse(why: string): never {
  throw new EraftError('ERAFT_CONFIG', why);
}
