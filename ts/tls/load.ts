import { systemClock } from '../base/clock.js';
import { SILENT_LOGGER } from '../base/logger.js';
import { assertTlsSupported } from '../base/tls-support.js';
import type { AnyTlsOptions, TlsContext, TlsDeps } from './tls.js';

/**
 * Reads and validates the certificates, and loads node:tls on first use.
 *
 * @throws {@link EraftError} `ERAFT_TLS` if they are unusable, or `ERAFT_CONFIG` if TLS is unsupported on this runtime.
 */
export async function loadTls(options: AnyTlsOptions, deps: Partial<TlsDeps> = {}): Promise<TlsContext> {
  assertTlsSupported();
  const { hasPeers = false, clock = systemClock({ keepAlive: false }), logger = SILENT_LOGGER } = deps;
  const { TlsContext } = await import('./tls.js');
  return TlsContext.load(options, { hasPeers, clock, logger });
}
