// Prevents accidental exposure. A port that is not on loopback must be protected, unless the user has set `insecure`.
import { EraftError } from '../base/errors.js';
import { isLoopback, parseHostPort } from './address.js';

export interface Protection {
  /** With `optional`, the port also accepts unencrypted connections. */
  readonly tls?: { readonly optional?: boolean | undefined } | undefined;
  readonly auth?: boolean | undefined;
  readonly insecure?: boolean | undefined;
}

/**
 * Checks that `address` is safe to listen on. A port for clients needs TLS and access control. A port for nodes needs
 * only TLS, because nodes authenticate with certificates.
 * @throws EraftError `ERAFT_CONFIG` if the address is exposed and unprotected.
 */
export function validateExposure(
  address: string,
  audience: 'nodes' | 'clients',
  { tls, auth, insecure }: Protection,
): void {
  if (isLoopback(parseHostPort(address).host) || insecure === true) return;
  // Each step names the command-line flag, and in parentheses the API option.
  const steps = [
    ...(tls === undefined
      ? ['set --tls-ca, --tls-cert and --tls-key (tls) to the files that eraft cert init creates']
      : []),
    ...(tls?.optional === true ? ['remove --tls-optional (tls.optional)'] : []),
    ...(audience === 'clients' && auth !== true ? ['enable access control with --auth (auth)'] : []),
  ];
  if (steps.length === 0) return;
  throw new EraftError('ERAFT_CONFIG', {
    summary: `the address for ${audience}, ${address}, is reachable from other machines and not protected`,
    reason: 'anyone on that network could read and change all data',
    advice: `${steps.join(', and ')}. Or listen on 127.0.0.1. On a trusted network, use --insecure (insecure)`,
  });
}
