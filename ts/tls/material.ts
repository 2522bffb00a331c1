// Parses and validates PEM certificates and keys. Problems that would fail every handshake are reported once, at load
// time, with a clear message.
import { createPrivateKey, X509Certificate } from 'node:crypto';
import { createReadStream } from 'node:fs';
import { text } from 'node:stream/consumers';
import { createSecureContext, type SecureContext } from 'node:tls';
import { EraftError } from '../base/errors.js';
import { MiB } from '../base/limits.js';
import { nameIn, nodeIn, whyNotNode } from './identity.js';
import { type ClientTlsOptions, isPath, PARTS } from './options.js';
import { UNTRUSTED } from './reasons.js';

type Part = (typeof PARTS)[number];
export type Texts = Partial<Record<Part, string>>;

export interface Material {
  readonly texts: Texts;
  readonly context: SecureContext;
  /** The SHA-256 fingerprints of the trusted CA certificates. */
  readonly authorities: readonly string[];
  /** The common name and node id in the local certificate. They are '' and zero if there is no certificate. */
  readonly name: string;
  readonly node: number;
  /** The earliest expiry in the certificate chain, in milliseconds since the Unix epoch. */
  readonly expiresAt: number;
}

const FILE_BYTES_MAX = 4 * MiB;
const CHAIN_MAX = 10;
/** Results from concatenating files that lack a final line break. OpenSSL then finds neither certificate. */
const GLUED = /-----END CERTIFICATE-----[ \t]*-----BEGIN/;
const WORDS = { ca: 'the CA certificate', cert: 'the certificate', key: 'the key' } as const;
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
export async function readTexts(options: ClientTlsOptions): Promise<Texts> {
  const texts: Texts = {};
  for (const part of PARTS) {
    const pem = options[part];
    if (pem === undefined) continue;
    try {
      texts[part] = isPath(pem)
        ? await text(createReadStream(pem, { end: FILE_BYTES_MAX }))
        : Buffer.from(pem as Uint8Array).toString();
    } catch (error) {
      const { code = '' } = error as NodeJS.ErrnoException;
      throw unusable(options, part, `cannot be read: ${FILE_ERRORS[code] ?? code}`);
    }
  }
  return texts;
}

/**
 * Parses the PEM texts, and checks the key, the validity period and, for a node, its identity and chain.
 *
 * @param expectedNodeId - The node that the certificate must name, or zero for any node. It must then also chain to a
 *   root in `ca`. Undefined skips both checks, because no peer will verify the certificate.
 * @throws {@link EraftError} `ERAFT_TLS` if a check fails.
 */
export function materialOf(options: ClientTlsOptions, texts: Texts, node: number | undefined): Material {
  const attempt = <T>(part: Part, fault: string, work: () => T): T => {
    try {
      return work();
    } catch {
      throw unusable(options, part, fault);
    }
  };
  const read = (part: Part): X509Certificate[] => {
    if (GLUED.test(texts[part] ?? '')) throw unusable(options, part, 'lacks a line break between two certificates');
    return attempt(part, 'is not a complete PEM certificate', () => certificatesIn(texts[part]));
  };
  const [authorities, [own, ...intermediates]] = [read('ca'), read('cert')];
  const chain = own === undefined ? [] : chainOf(own, intermediates, authorities);
  if (own !== undefined) {
    const key = attempt('key', 'is not a complete, unencrypted PEM private key', () =>
      createPrivateKey(texts.key ?? ''),
    );
    if (!own.checkPrivateKey(key)) throw unusable(options, 'key', 'does not match the certificate');
    const fault = whyNotNow(chain) || (node === undefined ? '' : whyNotNode(nodeIn(own.toLegacyObject()), node));
    if (fault !== '') throw unusable(options, 'cert', fault);
    const isTrusted = chain.some((each) => authorities.includes(each) && isRoot(each));
    if (node !== undefined && !isTrusted)
      throw unusable(options, 'cert', `${UNTRUSTED}. The CA file must contain the root, and the certificate file any intermediates`);
  }
  return {
    texts,
    context: attempt('cert', 'is too weak for TLS, or has an unsupported type', () => createSecureContext(texts)),
    authorities: authorities.map(({ fingerprint256 }) => fingerprint256),
    name: own === undefined ? '' : nameIn(own.toLegacyObject()),
    node: own === undefined ? 0 : nodeIn(own.toLegacyObject()),
    expiresAt: Math.min(...chain.map(endOf)),
  };
}

/**
 * Parses more strictly than OpenSSL, which would accept a truncated file, and would use the system's CAs for an empty
 * one.
 */
function certificatesIn(pem: string | undefined): X509Certificate[] {
  if (pem === undefined) return [];
  const [, ...blocks] = pem.split('-----BEGIN CERTIFICATE');
  if (blocks.length === 0) throw new Error('no certificate');
  const all = blocks.map((block) => new X509Certificate(`-----BEGIN CERTIFICATE${block}`));
  if (all.some((each) => Number.isNaN(endOf(each) - Date.parse(each.validFrom)))) throw new Error('invalid validity dates');
  return all;
}

/** Builds the chain of `leaf`, only for error messages and the expiry time. OpenSSL verifies the actual connections. */
function chainOf(
  own: X509Certificate,
  served: readonly X509Certificate[],
  authorities: readonly X509Certificate[],
): X509Certificate[] {
  // Prefer the issuers that a client with only the roots would find: roots, then served intermediates, then other CAs.
  const others = [authorities.filter(isRoot), served, authorities].flatMap((some) =>
    some.toSorted((a, b) => endOf(b) - endOf(a)),
  );
  const chain = [own];
  for (const last of chain) {
    const issuer = others.find((other) => last.checkIssued(other) && last.verify(other.publicKey));
    if (issuer !== undefined && !chain.includes(issuer) && chain.length < CHAIN_MAX) chain.push(issuer);
  }
  return chain;
}

function whyNotNow(chain: readonly X509Certificate[]): string {
  for (const [i, each] of chain.entries()) {
    const who = i === 0 ? '' : 'was issued by a CA certificate that ';
    if (endOf(each) < Date.now()) return `${who}has expired (${each.validTo}). Renew it, or correct the clock`;
    if (Date.parse(each.validFrom) > Date.now()) return `${who}is not valid yet (${each.validFrom}). Check the clock`;
  }
  return '';
}

function isRoot({ subject, issuer }: X509Certificate): boolean {
  return subject === issuer;
}

function endOf({ validTo }: X509Certificate): number {
  return Date.parse(validTo);
}

/**
 * Builds the error for an unusable option. It omits a path that looks like base64, which could be a key that must not
 * be logged.
 */
function unusable(options: ClientTlsOptions, part: Part, fault: string): EraftError {
  const pem = options[part];
  const where = isPath(pem) && !/[A-Za-z0-9+/]{60}/.test(pem) ? pem : `in tls.${part}`;
  return new EraftError('ERAFT_TLS', `${WORDS[part]} ${where} ${fault}`);
}
