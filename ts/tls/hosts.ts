// Compares the hosts of a certificate with those of its replacement.
import { X509Certificate } from 'node:crypto';

/** Returns the host names and IP addresses that the previous PEM certificate lists, and the next one does not. */
export function findDroppedHosts(previousPem: string | undefined, nextPem: string | undefined): string[] {
  const nextHosts = hostsOf(nextPem);
  return hostsOf(previousPem).filter((host) => !nextHosts.includes(host));
}

function hostsOf(pem: string | undefined): string[] {
  if (pem === undefined) return [];
  const names = new X509Certificate(pem).subjectAltName?.split(', ') ?? [];
  return names.flatMap((name) => /^(?:DNS|IP Address):(.*)/.exec(name)?.[1] ?? []);
}
