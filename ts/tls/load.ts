import { systemClock } from '../base/clock.js';
import { SILENT_LOGGER } from '../base/logger.js';
import type { AnyTlsOptions, Tls, TlsSurroundings } from './tls.js';

/**
 * Reads and validates the certificates, and loads node:tls on first use.
 *
 * @throws {@link EraftError} `ERAFT_TLS` if they are unusable.
 */
export async function loadTls(options: AnyTlsOptions, surroundings: Partial<TlsSurroundings> = {}): Promise<Tls> {
  const { hasPeers = false, clock = systemClock({ keepAlive: false }), logger = SILENT_LOGGER } = surroundings;
  const { Tls } = await import('./tls.js');
  return Tls.load(options, { hasPeers, clock, logger });
}
