// From PEM to what connections are made with. Whatever would fail at each handshake fails here, once, in words.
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
  /** Their fingerprints. */
  readonly authorities: readonly string[];
  /** Of the own certificate; '' and 0 without one. */
  readonly name: string;
  readonly node: number;
  /** Of the own certificate or one above it, whichever is first; ms since 1970. */
  readonly expiresAt: number;
}

const FILE_BYTES_MAX = 4 * MiB;
const CHAIN_MAX = 10;
/** As `cat` makes it of a file without a last line break. OpenSSL then finds neither of the two. */
const GLUED = /-----END CERTIFICATE-----[ \t]*-----BEGIN/;
const WORDS = { ca: 'the authority', cert: 'the certificate', key: 'the key' } as const;
const FILE_ERRORS: Readonly<Record<string, string>> = {
  ENOENT: 'there is no such file',
  EACCES: 'permission was denied',
  EISDIR: 'it is a folder',
};

/** @throws EraftError (rejects) ERAFT_TLS */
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
 * @param node - the certificate must be of this node (0: of any), and of the authority; undefined: no node is going to check it
 * @throws EraftError ERAFT_TLS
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
    return attempt(part, 'is not a whole certificate in PEM', () => certificatesIn(texts[part]));
  };
  const [authorities, [own, ...intermediates]] = [read('ca'), read('cert')];
  const chain = own === undefined ? [] : chainOf(own, intermediates, authorities);
  if (own !== undefined) {
    const key = attempt('key', 'is not a whole private key in PEM, without a passphrase', () =>
      createPrivateKey(texts.key ?? ''),
    );
    if (!own.checkPrivateKey(key)) throw unusable(options, 'key', 'belongs to another certificate');
    const fault = whyNotNow(chain) || (node === undefined ? '' : whyNotNode(nodeIn(own.toLegacyObject()), node));
    if (fault !== '') throw unusable(options, 'cert', fault);
    const isTrusted = chain.some((each) => authorities.includes(each) && isRoot(each));
    if (node !== undefined && !isTrusted)
      throw unusable(options, 'cert', `${UNTRUSTED}. It holds the root; intermediates follow the certificate`);
  }
  return {
    texts,
    context: attempt('cert', 'is too weak for TLS, or of an unknown kind', () => createSecureContext(texts)),
    authorities: authorities.map(({ fingerprint256 }) => fingerprint256),
    name: own === undefined ? '' : nameIn(own.toLegacyObject()),
    node: own === undefined ? 0 : nodeIn(own.toLegacyObject()),
    expiresAt: Math.min(...chain.map(endOf)),
  };
}

/** Strict, where OpenSSL would take the first half of a file for the whole, and an empty one for the authorities of the system. */
function certificatesIn(pem: string | undefined): X509Certificate[] {
  if (pem === undefined) return [];
  const [, ...blocks] = pem.split('-----BEGIN CERTIFICATE');
  if (blocks.length === 0) throw new Error('no certificate');
  const all = blocks.map((block) => new X509Certificate(`-----BEGIN CERTIFICATE${block}`));
  if (all.some((each) => Number.isNaN(endOf(each) - Date.parse(each.validFrom)))) throw new Error('no dates');
  return all;
}

/** For messages and the expiry alone: connections are judged by OpenSSL. */
function chainOf(
  own: X509Certificate,
  served: readonly X509Certificate[],
  authorities: readonly X509Certificate[],
): X509Certificate[] {
  // As a client finds it that has only the roots.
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
    const who = i === 0 ? '' : 'is of an authority that ';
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

/** A key in base64 looks like a path, and must not get into a log. */
function unusable(options: ClientTlsOptions, part: Part, fault: string): EraftError {
  const pem = options[part];
  const where = isPath(pem) && !/[A-Za-z0-9+/]{60}/.test(pem) ? pem : `in tls.${part}`;
  return new EraftError('ERAFT_TLS', `${WORDS[part]} ${where} ${fault}`);
}
