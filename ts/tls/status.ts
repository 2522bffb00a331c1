/** The TLS state that a node reports in its status. */
export interface TlsStatus {
  /** The common name of the node's certificate. */
  readonly name: string;
  /** The earliest expiry in the certificate chain, in ISO 8601 format. */
  readonly expiresAt: string;
  /** Whether plaintext connections are also accepted. */
  readonly optional: boolean;
  /** The number of open plaintext connections. */
  readonly plainConnections: number;
  /** The reason why the files on disk could not be loaded, while the previous certificates remain in use. */
  readonly problem?: string;
}

/**
 * Merges the statuses of up to two TLS setups, because a store may use different certificates for clients and for
 * peers. Reports the certificate that expires first.
 */
export function mergeTlsStatus(sources: Iterable<{ readonly status: TlsStatus }>): { tls?: TlsStatus } {
  const [first, second] = [...sources].map(({ status }) => status).sort((a, b) => (a.expiresAt < b.expiresAt ? -1 : 1));
  if (first === undefined) return {};
  const plainConnections = first.plainConnections + (second?.plainConnections ?? 0);
  return { tls: { ...second, ...first, optional: first.optional || second?.optional === true, plainConnections } };
}
