// Parses and validates PEM certificates and keys. Problems that would fail every handshake are reported once, at load
// time, with a clear message.
import { createPrivateKey, X509Certificate } from 'node:crypto';
import { createReadStream } from 'node:fs';
import { text } from 'node:stream/consumers';
import { createSecureContext, type SecureContext } from 'node:tls';
import { EraftError } from '../base/errors.js';
import { MiB } from '../base/limits.js';
import { UNTRUSTED_MESSAGE } from './error-messages.js';
import { certificateNodeId, checkNodeIdentity, commonNameOf, NOT_A_NODE } from './identity.js';
import { type ClientTlsOptions, isPath, PEM_FIELDS } from './options.js';

type PemField = (typeof PEM_FIELDS)[number];
export type PemTexts = Partial<Record<PemField, string>>;

export interface TlsCredentials {
  readonly pems: PemTexts;
  readonly context: SecureContext;
  /** The SHA-256 fingerprints of the trusted CA certificates. */
  readonly caFingerprints: readonly string[];
  /** The common name and node id in the local certificate. They are '' and `NOT_A_NODE` without a certificate. */
  readonly commonName: string;
  readonly nodeId: number;
  /** The earliest expiry in the certificate chain, in milliseconds since the Unix epoch. */
  readonly expiresAt: number;
  /** True if the chain needs an intermediate that only the CA file contains. node:tls sends it from there. */
  readonly hasIntermediateInCa: boolean;
}

const FILE_BYTES_MAX = 4 * MiB;
const CHAIN_LENGTH_MAX = 10;
/** Matches the result of concatenating files that lack a final line break. OpenSSL then finds neither certificate. */
const MISSING_LINE_BREAK = /-----END CERTIFICATE-----[ \t]*-----BEGIN/;
/** Matches most of a line of PEM data, which has 64 characters. */
const BASE64_LINE = /[A-Za-z0-9+/]{60}/;
const FIELD_DESCRIPTIONS = { ca: 'the CA certificate', cert: 'the certificate', key: 'the key' } as const;
const FILE_ERRORS: Readonly<Record<string, string>> = {
  ENOENT: 'the file does not exist',
  EACCES: 'permission was denied',
  EISDIR: 'it is a directory',
};

/**
 * Returns the PEM text of each option, reading those that are paths.
 *
 * @throws {@link EraftError} `ERAFT_TLS` if a file cannot be read.
 */
export async function readPems(options: ClientTlsOptions): Promise<PemTexts> {
  const pems: PemTexts = {};
  for (const field of PEM_FIELDS) {
    const pem = options[field];
    if (pem === undefined) continue;
    try {
      pems[field] = isPath(pem)
        ? await text(createReadStream(pem, { end: FILE_BYTES_MAX }))
        : Buffer.from(pem as Uint8Array).toString();
    } catch (error) {
      const { code = '' } = error as NodeJS.ErrnoException;
      throw invalidPemError(options, field, `cannot be read: ${FILE_ERRORS[code] ?? code}`);
    }
  }
  return pems;
}

/**
 * Parses the PEM texts, and checks the key, the validity period and, for a node, its identity and chain.
 *
 * @param expectedNodeId - The node that the certificate must name, or `ANY_NODE`. It must then also chain to a
 *   root in `ca`. Undefined skips both checks, because no peer will verify the certificate.
 * @throws {@link EraftError} `ERAFT_TLS` if a check fails.
 */
export function credentialsFromPem(
  options: ClientTlsOptions,
  pems: PemTexts,
  expectedNodeId: number | undefined,
): TlsCredentials {
  const orThrow = <T>(field: PemField, problem: string, parse: () => T): T => {
    try {
      return parse();
    } catch {
      throw invalidPemError(options, field, problem);
    }
  };
  const parseCertificateField = (field: PemField): X509Certificate[] => {
    if (MISSING_LINE_BREAK.test(pems[field] ?? ''))
      throw invalidPemError(options, field, 'lacks a line break between two certificates');
    return orThrow(field, 'is not a complete PEM certificate', () => parseCertificates(pems[field]));
  };
  const authorities = parseCertificateField('ca');
  const [leaf, ...intermediates] = parseCertificateField('cert');
  const chain = leaf === undefined ? [] : buildChain(leaf, intermediates, authorities);
  const nodeId = leaf === undefined ? NOT_A_NODE : certificateNodeId(leaf.toLegacyObject());
  if (leaf !== undefined) {
    const key = orThrow('key', 'is not a complete, unencrypted PEM private key', () =>
      createPrivateKey(pems.key ?? ''),
    );
    if (!leaf.checkPrivateKey(key)) throw invalidPemError(options, 'key', 'does not match the certificate');
    let problem = checkValidityPeriod(chain);
    if (expectedNodeId !== undefined)
      problem ??= checkNodeIdentity(nodeId, expectedNodeId) ?? checkTrust(chain, authorities);
    if (problem !== undefined) throw invalidPemError(options, 'cert', problem);
  }
  return {
    pems,
    context: orThrow('cert', 'is too weak for TLS, or has an unsupported type', () => createSecureContext(pems)),
    caFingerprints: authorities.map(({ fingerprint256 }) => fingerprint256),
    commonName: leaf === undefined ? '' : commonNameOf(leaf.toLegacyObject()),
    nodeId,
    expiresAt: Math.min(...chain.map(expiryOf)),
    hasIntermediateInCa: chain.some((certificate) => authorities.includes(certificate) && !isRoot(certificate)),
  };
}

/**
 * Parses more strictly than OpenSSL, which would accept a truncated file, and would use the system's CAs for an empty
 * one.
 */
function parseCertificates(pem: string | undefined): X509Certificate[] {
  if (pem === undefined) return [];
  const [, ...blocks] = pem.split('-----BEGIN CERTIFICATE');
  if (blocks.length === 0) throw new Error('no certificate');
  const certificates = blocks.map((block) => new X509Certificate(`-----BEGIN CERTIFICATE${block}`));
  if (certificates.some((certificate) => Number.isNaN(expiryOf(certificate) - Date.parse(certificate.validFrom))))
    throw new Error('invalid validity dates');
  return certificates;
}

/** Builds the chain of `leaf`, only for the checks at load time and the expiry. OpenSSL verifies the connections. */
function buildChain(
  leaf: X509Certificate,
  intermediates: readonly X509Certificate[],
  authorities: readonly X509Certificate[],
): X509Certificate[] {
  // Prefer the issuers that a client with only the roots would find: first roots, then the intermediates in the
  // certificate file, then other CAs.
  const issuers = [authorities.filter(isRoot), intermediates, authorities].flatMap((certificates) =>
    certificates.toSorted((a, b) => expiryOf(b) - expiryOf(a)),
  );
  const chain = [leaf];
  // The loop also visits the issuers that it appends.
  for (const last of chain) {
    const issuer = issuers.find((other) => last.checkIssued(other) && last.verify(other.publicKey));
    if (issuer !== undefined && !chain.includes(issuer) && chain.length < CHAIN_LENGTH_MAX) chain.push(issuer);
  }
  return chain;
}

/**
 * Returns undefined if the whole chain is valid now, and otherwise a description to follow the words "the certificate".
 */
function checkValidityPeriod(chain: readonly X509Certificate[]): string | undefined {
  for (const [i, certificate] of chain.entries()) {
    const prefix = i === 0 ? '' : 'was issued by a CA certificate that ';
    if (expiryOf(certificate) < Date.now())
      return `${prefix}has expired (${certificate.validTo}). Renew it, or correct the clock`;
    if (Date.parse(certificate.validFrom) > Date.now())
      return `${prefix}is not valid yet (${certificate.validFrom}). Check the clock`;
  }
  return undefined;
}

/** Returns undefined if the chain reaches a trusted root, and otherwise a description as in `checkValidityPeriod`. */
function checkTrust(chain: readonly X509Certificate[], authorities: readonly X509Certificate[]): string | undefined {
  if (chain.some((certificate) => authorities.includes(certificate) && isRoot(certificate))) return undefined;
  return `${UNTRUSTED_MESSAGE}. The CA file must contain the root, and the certificate file any intermediates`;
}

function isRoot({ subject, issuer }: X509Certificate): boolean {
  return subject === issuer;
}

function expiryOf({ validTo }: X509Certificate): number {
  return Date.parse(validTo);
}

/**
 * Builds the error for an unusable option. It omits a path that looks like base64, which could be a key that must not
 * be logged.
 */
function invalidPemError(options: ClientTlsOptions, field: PemField, problem: string): EraftError {
  const pem = options[field];
  const source = isPath(pem) && !BASE64_LINE.test(pem) ? pem : `in tls.${field}`;
  return new EraftError('ERAFT_TLS', `${FIELD_DESCRIPTIONS[field]} ${source} ${problem}`);
}
