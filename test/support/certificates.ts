// Valid and invalid TLS certificates, and helpers that connect with them.
import { once } from 'node:events';
import { mkdir, writeFile } from 'node:fs/promises';
import { connect as connectPlain } from 'node:net';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { connect } from 'node:tls';
import { type CertificateSubject, createAuthority, issueCertificate } from '../../ts/cli/certificate-authority.js';
import { parseHostPort } from '../../ts/transport/address.js';

/** A CA certificate, a certificate and its private key: as PEM text, or as the paths of PEM files. */
export type Pems = Readonly<Record<'ca' | 'cert' | 'key', string>>;

export const [TRUSTED_CA, UNTRUSTED_CA] = await Promise.all([createAuthority(), createAuthority()]);
/** The certificate of the trusted CA. The name matches the TLS option, so that `{ ca }` can be passed. */
export const ca = TRUSTED_CA.cert;
/** Overrides for a certificate that expired half a day ago. */
export const EXPIRED = { days: -0.5 };
export const ANY_LOCAL_PORT = '127.0.0.1:0';

/** Issues a certificate that is valid for one day. The returned `ca` is the trusted CA, whichever `authority` signs. */
export async function issueClientCert(
  name: string,
  overrides: Partial<CertificateSubject> = {},
  authority = TRUSTED_CA,
): Promise<Pems> {
  return { ca, ...(await issueCertificate(authority, { name, hosts: [], days: 1, ...overrides })) };
}

export function issueNodeCert(
  id: number,
  overrides: Partial<CertificateSubject> = {},
  authority = TRUSTED_CA,
): Promise<Pems> {
  return issueClientCert(`eraft-node-${id}`, { hosts: ['127.0.0.1', 'localhost'], ...overrides }, authority);
}

export function pemPathsIn(dir: string): Pems {
  return { ca: join(dir, 'ca'), cert: join(dir, 'cert'), key: join(dir, 'key') };
}

/** Writes the given PEMs to files in `dir`, and returns the paths of all three files. */
export async function writePemFiles(dir: string, pems: Partial<Pems>): Promise<Pems> {
  await mkdir(dir, { recursive: true });
  for (const [fileName, pem] of Object.entries(pems)) await writeFile(join(dir, fileName), pem);
  return pemPathsIn(dir);
}

/**
 * Connects, sends `bytes` and returns the first chunk of the reply. Returns '' if the connection closes without a
 * reply.
 *
 * @param tls - The client's TLS settings, or undefined for a plain TCP connection.
 */
export function sendAndReadReply(
  address: string,
  tls: Partial<Pems> | undefined,
  bytes: string | Uint8Array,
): Promise<string> {
  const hostPort = parseHostPort(address);
  const socket = tls === undefined ? connectPlain(hostPort) : connect({ ...hostPort, ...tls });
  socket.write(bytes);
  return new Promise<string>((resolve) => {
    socket.on('data', (chunk) => resolve(chunk.toString('latin1')));
    socket.on('error', () => undefined).on('close', () => resolve(''));
  }).finally(() => socket.destroy());
}

/** Returns the PEM certificate that the server at `address` presents. */
export async function fetchServerCert(address: string): Promise<string> {
  const socket = connect({ ...parseHostPort(address), rejectUnauthorized: false });
  await once(socket, 'secureConnect');
  const pem = String(socket.getPeerX509Certificate());
  socket.destroy();
  return pem;
}

/** Polls until `condition` is truthy, for about 40 s at most. Use it for changes that emit no event. */
export async function pollUntil(condition: () => unknown): Promise<void> {
  for (let attempts = 0; !(await condition()); attempts++) {
    if (attempts > 2_000) throw new Error(`timed out waiting for: ${condition}`);
    await delay(20);
  }
}
