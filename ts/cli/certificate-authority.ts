// A minimal certificate authority (CA). It uses ECDSA keys on the P-256 curve, which all common TLS clients support.
import { createPrivateKey, KeyObject, randomBytes, webcrypto } from 'node:crypto';
import { isIP } from 'node:net';
import { DAY_MS } from '../base/format.js';
import * as x509 from './libraries/x509.js';

/** A certificate and its private key, both PEM-encoded. */
export interface CertAndKey {
  readonly cert: string;
  readonly key: string;
}

export interface CertificateSubject {
  readonly name: string;
  /** The host names and IP addresses of a node. Empty for a client certificate. */
  readonly hosts: readonly string[];
  readonly days: number;
}

const ALGORITHM = { name: 'ECDSA', namedCurve: 'P-256', hash: 'SHA-256' };
/** Ten years, including leap days. */
const AUTHORITY_VALIDITY_DAYS = 3_653;

export async function createAuthority(): Promise<CertAndKey> {
  const keys = await generateKeyPair();
  const certificate = await x509.X509CertificateGenerator.createSelfSigned({
    // The random suffix distinguishes the old CA from the new one while both are trusted during a rotation.
    name: [{ CN: [`eraft authority ${randomBytes(4).toString('hex')}`] }],
    ...validityPeriod(AUTHORITY_VALIDITY_DAYS),
    keys,
    signingAlgorithm: ALGORITHM,
    extensions: [
      new x509.BasicConstraintsExtension(/* ca */ true, /* pathLength */ 0, /* critical */ true),
      new x509.KeyUsagesExtension(x509.KeyUsageFlags.keyCertSign, /* critical */ true),
      await x509.SubjectKeyIdentifierExtension.create(keys.publicKey),
    ],
  });
  return toPem(certificate, keys.privateKey);
}

export async function issueCertificate(
  authority: CertAndKey,
  { name, hosts, days }: CertificateSubject,
): Promise<CertAndKey> {
  const issuer = new x509.X509Certificate(authority.cert);
  const authorityKeyDer = createPrivateKey(authority.key).export({ type: 'pkcs8', format: 'der' });
  const { publicKey, privateKey } = await generateKeyPair();
  const { serverAuth, clientAuth } = x509.ExtendedKeyUsage;
  const altNames = hosts.map((value) => ({ type: isIP(value) === 0 ? 'dns' : 'ip', value }) as const);
  const certificate = await x509.X509CertificateGenerator.create({
    subject: [{ CN: [name] }],
    issuer: issuer.subjectName,
    ...validityPeriod(days),
    publicKey,
    signingKey: await webcrypto.subtle.importKey('pkcs8', authorityKeyDer, ALGORITHM, /* extractable */ false, [
      'sign',
    ]),
    signingAlgorithm: ALGORITHM,
    extensions: [
      new x509.BasicConstraintsExtension(/* ca */ false, /* pathLength */ undefined, /* critical */ true),
      new x509.KeyUsagesExtension(x509.KeyUsageFlags.digitalSignature, /* critical */ true),
      new x509.ExtendedKeyUsageExtension(hosts.length === 0 ? [clientAuth] : [serverAuth, clientAuth]),
      ...(hosts.length === 0 ? [] : [new x509.SubjectAlternativeNameExtension(altNames)]),
      await x509.SubjectKeyIdentifierExtension.create(publicKey),
      await x509.AuthorityKeyIdentifierExtension.create(issuer.publicKey),
    ],
  });
  return toPem(certificate, privateKey);
}

function generateKeyPair(): Promise<webcrypto.CryptoKeyPair> {
  return webcrypto.subtle.generateKey(ALGORITHM, /* extractable */ true, ['sign', 'verify']);
}

/** The period starts one day in the past, to tolerate clock skew. */
function validityPeriod(days: number): { notBefore: Date; notAfter: Date } {
  return { notBefore: new Date(Date.now() - DAY_MS), notAfter: new Date(Date.now() + days * DAY_MS) };
}

function toPem(certificate: x509.X509Certificate, key: webcrypto.CryptoKey): CertAndKey {
  return {
    cert: `${certificate.toString('pem').trim()}\n`,
    key: KeyObject.from(key).export({ type: 'pkcs8', format: 'pem' }).toString(),
  };
}
