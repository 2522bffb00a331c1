// Creates a TLS app (server instance) of uWebSockets.js, or explains why it could not honour the node's TLS settings.
// The library contains its own TLS implementation, BoringSSL, which requires TLS 1.2 or later and never renegotiates.
import { createPrivateKey } from 'node:crypto';
import { readFileSync, statSync } from 'node:fs';
import type { TlsCredentials } from '../../tls/credentials.js';
import { isPath } from '../../tls/options.js';
import type { TlsContext } from '../../tls/tls.js';
import { type Uws, type UwsApp, UwsUnusableError } from './uws-loader.js';

/** The cipher suites for TLS 1.2: those with forward secrecy and authenticated encryption, as in TLS 1.3. */
const CIPHERS = 'ECDHE+AESGCM:ECDHE+CHACHA20';
/** The key types and curves with which BoringSSL can sign a handshake. */
const KEY_TYPES = ['rsa', 'ed25519', 'prime256v1', 'secp384r1', 'secp521r1'];

/**
 * @param credentials - The current ones of `tls`, or those that it is about to reload.
 * @throws UwsUnusableError
 */
export function createTlsApp(uws: Uws, tls: TlsContext, credentials: TlsCredentials): UwsApp {
  const feature = unsupportedFeature(tls, credentials);
  if (feature !== undefined) throw new UwsUnusableError(`uWebSockets.js cannot ${feature}`);
  const [cert, key] = [String(tls.options.cert), String(tls.options.key)];
  // The library reads the files itself. They must still contain what `TlsContext` has validated.
  const { pems } = credentials;
  if (!fileEquals(cert, pems.cert) || !fileEquals(key, pems.key))
    throw new UwsUnusableError('the TLS files changed before uWebSockets.js could read them');
  try {
    return uws.SSLApp({ cert_file_name: cert, key_file_name: key, ssl_ciphers: CIPHERS });
  } catch (cause) {
    throw new UwsUnusableError('uWebSockets.js cannot load the certificate or its key', { cause });
  }
}

function unsupportedFeature(tls: TlsContext, credentials: TlsCredentials): string | undefined {
  if (tls.isOptional) return 'accept both plaintext and TLS connections, as --tls-optional requires';
  if (tls.clientCerts !== 'off') return 'read client certificates, as --tls-client-certs requires';
  // A temporary file would put a key on disk that the application has chosen to keep in memory.
  if (!isPath(tls.options.cert) || !isPath(tls.options.key)) return 'use a certificate or key that is not a file';
  if (credentials.hasIntermediateInCa) return 'send intermediate certificates that are only in the CA file';
  const key = createPrivateKey(credentials.pems.key ?? '');
  const keyType = String(key.asymmetricKeyDetails?.namedCurve ?? key.asymmetricKeyType);
  return KEY_TYPES.includes(keyType) ? undefined : `use a key of type ${keyType}`;
}

function fileEquals(path: string, text: string | undefined): boolean {
  try {
    return statSync(path).isFile() && readFileSync(path, 'utf8') === text;
  } catch {
    return false;
  }
}
