// Readable messages for common TLS misconfigurations.
import type { PeerCertificate } from 'node:tls';
import { EraftError } from '../base/errors.js';

export const UNTRUSTED_MESSAGE = 'is not signed by a trusted CA. Check --tls-ca (tls.ca) on both sides';

/** Keyed by OpenSSL error code. Each message follows the words "the certificate". */
const CERTIFICATE_ERRORS: Readonly<Record<string, string>> = {
  CERT_HAS_EXPIRED: 'has expired, or its CA certificate has. Renew it, or correct the clock',
  CERT_NOT_YET_VALID: 'is not valid yet. Check the clocks',
  INVALID_PURPOSE: 'has the wrong key usage: a client needs clientAuth, and a server needs serverAuth',
  CERT_SIGNATURE_FAILURE: UNTRUSTED_MESSAGE,
  CERT_UNTRUSTED: UNTRUSTED_MESSAGE,
  DEPTH_ZERO_SELF_SIGNED_CERT: UNTRUSTED_MESSAGE,
  INVALID_CA: UNTRUSTED_MESSAGE,
  SELF_SIGNED_CERT_IN_CHAIN: UNTRUSTED_MESSAGE,
  UNABLE_TO_GET_ISSUER_CERT: UNTRUSTED_MESSAGE,
  UNABLE_TO_GET_ISSUER_CERT_LOCALLY: UNTRUSTED_MESSAGE,
  UNABLE_TO_VERIFY_LEAF_SIGNATURE: UNTRUSTED_MESSAGE,
};

const PLAINTEXT_SERVER_CODES: readonly string[] = ['ERR_SSL_WRONG_VERSION_NUMBER', 'ERR_SSL_PACKET_LENGTH_TOO_LONG'];

export function describeCertificateError(code: string): string {
  return CERTIFICATE_ERRORS[code] ?? `is not valid (${code})`;
}

/**
 * Describes why the TLS handshake of an outgoing connection failed. Returns undefined if the error is unrelated to TLS.
 */
export function describeTlsError(error: unknown): string | undefined {
  if (EraftError.is(error)) return error.code === 'ERAFT_TLS' ? error.message : undefined;
  const { code = '', host, cert } = (error ?? {}) as { code?: string; host?: string; cert?: PeerCertificate };
  if (code in CERTIFICATE_ERRORS) return `its certificate ${describeCertificateError(code)}`;
  if (PLAINTEXT_SERVER_CODES.includes(code))
    return 'the node does not use TLS. Configure a certificate on that node, or connect without TLS';
  if (code !== 'ERR_TLS_CERT_ALTNAME_INVALID') return undefined;
  const names = cert?.subjectaltname?.replaceAll(/DNS:|IP Address:/g, '') ?? 'no host';
  return `its certificate is for ${names}, not for ${host}. Connect to one of those names, or issue a certificate that includes this host`;
}
