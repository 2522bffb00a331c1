// Valid and invalid TLS certificates, and helpers that connect with them.
import { once } from 'node:events';
import { mkdir, writeFile } from 'node:fs/promises';
import { connect as connectPlain } from 'node:net';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { connect } from 'node:tls';
import { issueCertificate, createAuthority, type CertificateSubject } from '../../ts/cli/authority.js';
import { parseHostPort } from '../../ts/transport/address.js';

export type Pems = Readonly<Record<'ca' | 'cert' | 'key', string>>;

export const [OURS, THEIRS] = await Promise.all([createAuthority(), createAuthority()]);
export const ca = OURS.cert;
export const EXPIRED = { days: -0.5 };
export const ANYWHERE = '127.0.0.1:0';

export async function ofClient(name: string, more: Partial<CertificateSubject> = {}, authority = OURS): Promise<Pems> {
  return { ca, ...(await issueCertificate(authority, { name, hosts: [], days: 1, ...more })) };
}

export function ofNode(id: number, more: Partial<CertificateSubject> = {}, authority = OURS): Promise<Pems> {
  return ofClient(`eraft-node-${id}`, { hosts: ['127.0.0.1', 'localhost'], ...more }, authority);
}

export function pathsIn(dir: string): Pems {
  return { ca: join(dir, 'ca'), cert: join(dir, 'cert'), key: join(dir, 'key') };
}

/** Writes the given PEMs to files in `dir`, and returns the paths of all three files. */
export async function inFiles(dir: string, pems: Partial<Pems>): Promise<Pems> {
  await mkdir(dir, { recursive: true });
  for (const [part, pem] of Object.entries(pems)) await writeFile(join(dir, part), pem);
  return pathsIn(dir);
}

/**
 * Connects, sends `bytes` and returns the first chunk of the reply. Returns '' if the connection closes without a
 * reply.
 *
 * @param tls - The client's TLS settings, or undefined for a plain TCP connection.
 */
export function knock(address: string, tls: Partial<Pems> | undefined, bytes: string | Uint8Array): Promise<string> {
  const place = parseHostPort(address);
  const socket = tls === undefined ? connectPlain(place) : connect({ ...place, ...tls });
  socket.write(bytes);
  return new Promise<string>((resolve) => {
    socket.on('data', (chunk) => resolve(chunk.toString('latin1')));
    socket.on('error', () => undefined).on('close', () => resolve(''));
  }).finally(() => socket.destroy());
}

/** Returns the PEM certificate that the server at `address` presents. */
export async function servedAt(address: string): Promise<string> {
  const socket = connect({ ...parseHostPort(address), rejectUnauthorized: false });
  await once(socket, 'secureConnect');
  const pem = String(socket.getPeerX509Certificate());
  socket.destroy();
  return pem;
}

/** Polls until `condition` is truthy, for about 40 s at most. Use it for changes that emit no event. */
export async function until(isSo: () => unknown): Promise<void> {
  for (let looks = 0; !(await isSo()); looks++) {
    if (looks > 2_000) throw new Error(`timed out waiting for: ${isSo}`);
    await delay(20);
  }
}
