import { systemClock } from '../base/clock.js';
import { SILENT } from '../base/logger.js';
import type { AnyTlsOptions, Tls, TlsSurroundings } from './tls.js';

/** Reads and checks the files. @throws EraftError (rejects) ERAFT_TLS */
export async function loadTls(options: AnyTlsOptions, surroundings: Partial<TlsSurroundings> = {}): Promise<Tls> {
  const { hasPeers = false, clock = systemClock({ keepAlive: false }), logger = SILENT } = surroundings;
  const { Tls } = await import('./tls.js');
  return Tls.load(options, { hasPeers, clock, logger });
}
