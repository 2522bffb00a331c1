import { EraftError } from '../base/errors.js';

export interface HostPort {
  readonly host: string;
  readonly port: number;
}

/** null: `text` is no address that could be dialled. */
export function hostPortOf(text: string): HostPort | null {
  try {
    const found = parseHostPort(text);
    return found.port === 0 ? null : found;
  } catch {
    return null;
  }
}

/** Every address of this machine: one can listen there, and nobody can call it. */
export function isWildcard(host: string): boolean {
  return host === '0.0.0.0' || host === '::';
}

/** Only this machine can call there. */
export function isLoopback(host: string): boolean {
  return host === 'localhost' || host === '::1' || /^127(\.\d{1,3}){3}$/.test(host);
}

/** `host:port`, `[v6]:port`. @throws EraftError ERAFT_CONFIG */
export function parseHostPort(text: string): HostPort {
  const match = /^(?:\[([^\]]+)\]|([^:[\]]+)):(\d{1,5})$/.exec(text);
  const port = Number(match?.[3]);
  const host = match?.[1] ?? match?.[2];
  if (host === undefined || !(port <= 65_535)) {
    throw new EraftError(
      'ERAFT_CONFIG',
      `${JSON.stringify(text)} is not an address: write host:port, as in 127.0.0.1:2470`,
    );
  }
  return { host, port };
}
