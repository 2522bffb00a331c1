// A loopback address is reachable only from the same machine, so a node may join with one only if all members run there
// too.
import { createServer } from 'node:net';
import { EraftError } from '../base/errors.js';
import { isLoopback, tryParseHostPort } from '../transport/address.js';

export class LoopbackJoinError extends EraftError {
  /** @param memberAddress - The address of a member on another machine. */
  constructor(ownAddress: string, memberAddress: string) {
    super(
      'ERAFT_CONFIG',
      `cannot join with the peer address ${ownAddress}\n` +
        `  why:  the node at ${memberAddress} is on another machine, and cannot reach a loopback address on this one\n` +
        '  do:   set --peer-listen (the listen option) to an address of this machine that the other nodes can reach',
    );
  }
}

export function isLoopbackAddress(address: string): boolean {
  return isLoopback(tryParseHostPort(address)?.host ?? '');
}

/**
 * Returns true only if the operating system reports that the address is not local. Returns false if in doubt, for
 * example for a name that does not resolve.
 */
export async function isRemoteAddress(address: string): Promise<boolean> {
  const host = tryParseHostPort(address)?.host;
  if (host === undefined || isLoopback(host)) return false;
  // Try to bind the address. Listing the network interfaces would miss those whose link is down.
  return await new Promise((resolve) => {
    const probe = createServer((socket) => socket.destroy());
    probe.once('error', ({ code }: NodeJS.ErrnoException) => resolve(code === 'EADDRNOTAVAIL'));
    probe.listen({ host, port: 0, exclusive: true }, () => probe.close(() => resolve(false)));
  });
}
