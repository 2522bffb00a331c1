// Finds out whether a port that has closed a plaintext connection without a response accepts only TLS. A node that
// serves TLS with uWebSockets.js cannot say so itself.
import { connect } from 'node:net';
import { sharedLookup } from '../base/dns.js';

export const TLS_REQUIRED_MESSAGE =
  'this port accepts only TLS. Connect with --tls-ca (the tls option), https:// or rediss://';
/** The first byte of a TLS record that contains an alert. */
const TLS_ALERT_BYTE = 0x15;

/**
 * Returns true if the port answers a plaintext request with a TLS alert. The request uses OPTIONS, because the TLS
 * library of uWebSockets.js sends no alert in response to GET.
 */
export function requiresTls(host: string, port: number, timeoutMs: number): Promise<boolean> {
  const socket = connect({ host, port, timeout: timeoutMs, lookup: sharedLookup });
  socket.write('OPTIONS /health HTTP/1.1\r\nHost: localhost\r\n\r\n');
  return new Promise<boolean>((resolve) => {
    socket.once('data', (chunk) => resolve(chunk[0] === TLS_ALERT_BYTE));
    for (const event of ['timeout', 'error', 'close']) socket.on(event, () => resolve(false));
  }).finally(() => socket.destroy());
}
