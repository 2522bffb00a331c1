// The mistakes that people make with TLS, in words.
import type { PeerCertificate } from 'node:tls';
import { EraftError } from '../base/errors.js';

export const UNTRUSTED = 'is not signed by a trusted authority. Check --tls-ca (tls.ca) on both sides';

/** By the codes of OpenSSL. Each goes on from "the certificate". */
const FAULTS: Readonly<Record<string, string>> = {
  CERT_HAS_EXPIRED: 'has expired, or its authority has. Renew it, or correct the clock',
  CERT_NOT_YET_VALID: 'is not valid yet. Check the clocks',
  INVALID_PURPOSE: 'was made for another use: a client needs client auth, a server needs server auth',
  CERT_SIGNATURE_FAILURE: UNTRUSTED,
  CERT_UNTRUSTED: UNTRUSTED,
  DEPTH_ZERO_SELF_SIGNED_CERT: UNTRUSTED,
  INVALID_CA: UNTRUSTED,
  SELF_SIGNED_CERT_IN_CHAIN: UNTRUSTED,
  UNABLE_TO_GET_ISSUER_CERT: UNTRUSTED,
  UNABLE_TO_GET_ISSUER_CERT_LOCALLY: UNTRUSTED,
  UNABLE_TO_VERIFY_LEAF_SIGNATURE: UNTRUSTED,
};

const NO_TLS: readonly string[] = ['ERR_SSL_WRONG_VERSION_NUMBER', 'ERR_SSL_PACKET_LENGTH_TOO_LONG'];

export function faultOf(code: string): string {
  return FAULTS[code] ?? `is not valid (${code})`;
}

/** Why whoever was dialled is not believed; undefined: the error is about something else. */
export function tlsReason(error: unknown): string | undefined {
  if (EraftError.is(error)) return error.code === 'ERAFT_TLS' ? error.message : undefined;
  const { code = '', host, cert } = (error ?? {}) as { code?: string; host?: string; cert?: PeerCertificate };
  if (code in FAULTS) return `its certificate ${faultOf(code)}`;
  if (NO_TLS.includes(code)) return 'it does not speak TLS. Give it a certificate, or connect without TLS';
  if (code !== 'ERR_TLS_CERT_ALTNAME_INVALID') return undefined;
  const names = cert?.subjectaltname?.replaceAll(/DNS:|IP Address:/g, '') ?? 'no host';
  return `its certificate is for ${names}, not for ${host}. Dial one of these, or make a certificate with that host`;
}
