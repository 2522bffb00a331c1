/** What a node says of its certificate. */
export interface TlsStatus {
  /** Its common name. */
  readonly name: string;
  /** When it expires, or an authority above it if that is earlier. ISO 8601. */
  readonly expiresAt: string;
  /** Connections without TLS are taken too, and so many of them are open. */
  readonly optional: boolean;
  readonly plainConnections: number;
  /** Why the files on disk are not in use. */
  readonly problem?: string;
}

/** A store may serve clients with another certificate than nodes. Its operator has to know the worst of both. */
export function worstOf(all: Iterable<{ readonly status: TlsStatus }>): { tls?: TlsStatus } {
  const [first, second] = [...all].map(({ status }) => status).sort((a, b) => (a.expiresAt < b.expiresAt ? -1 : 1));
  if (first === undefined) return {};
  const plainConnections = first.plainConnections + (second?.plainConnections ?? 0);
  return { tls: { ...second, ...first, optional: first.optional || second?.optional === true, plainConnections } };
}
