// Refuses TLS on JavaScript runtimes whose node:tls cannot be trusted to authenticate the other side.
import { EraftError } from './errors.js';

/** The oldest version that test/e2e/package/runtimes.test.ts has passed on. */
const BUN_VERSION_MIN = '1.5.0';

/**
 * Must be called before any use of TLS, also through node:https or a library.
 *
 * Deno 2.9 reports some certificates as verified that no trusted CA has signed, both as a server and as a client. This
 * cannot be turned off, or detected by an ordinary handshake, so all versions are refused until one has been checked.
 *
 * @throws {@link EraftError} `ERAFT_CONFIG` on Deno, and on older versions of Bun.
 */
export function assertTlsSupported({ bun, deno }: NodeJS.Dict<string> = process.versions): void {
  if (deno !== undefined)
    throw unsupported('Deno, because its node:tls accepts some certificates that no trusted CA has signed');
  if (bun !== undefined && bun.localeCompare(BUN_VERSION_MIN, 'en', { numeric: true }) < 0)
    throw unsupported(`Bun ${bun}, whose certificate checks have not been tested`);
}

function unsupported(runtimeAndCause: string): EraftError {
  return new EraftError(
    'ERAFT_CONFIG',
    `cannot use TLS on ${runtimeAndCause}. Run this process on Node, or on Bun ${BUN_VERSION_MIN} or later`,
  );
}
