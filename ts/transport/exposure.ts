// Where a port may be opened. Loopback needs nothing; elsewhere it is protected, or the user has said that it need not be.
import { EraftError } from '../base/errors.js';
import { isLoopback, parseHostPort } from './address.js';

export interface Protection {
  readonly tls?: { readonly optional?: boolean | undefined } | undefined;
  readonly auth?: boolean | undefined;
  readonly insecure?: boolean | undefined;
}

/** Nodes show certificates, so their port needs no other access control. @throws EraftError ERAFT_CONFIG */
export function checkExposure(
  address: string,
  callers: 'nodes' | 'clients',
  { tls, auth, insecure }: Protection,
): void {
  if (isLoopback(parseHostPort(address).host) || insecure === true) return;
  const steps = [
    ...(tls === undefined ? ['give --tls-ca, --tls-cert and --tls-key (tls), which eraft cert init makes'] : []),
    ...(tls?.optional === true ? ['leave out --tls-optional (tls.optional)'] : []),
    ...(callers === 'clients' && auth !== true ? ['turn on access control with --auth (auth)'] : []),
  ];
  if (steps.length === 0) return;
  throw new EraftError(
    'ERAFT_CONFIG',
    `the address for ${callers}, ${address}, is reachable from other machines and not protected\n` +
      '  why:  others in that network could read and change all data\n' +
      `  do:   ${steps.join(', and ')}. Or listen on 127.0.0.1. In a network that you trust: --insecure (insecure)`,
  );
}
