// On a new machine or in a new container, the node may start before the DNS record of its listen host exists.
import { lookup } from 'node:dns/promises';
import { isIP } from 'node:net';
import { setTimeout as delay } from 'node:timers/promises';
import type { Logger } from '../../base/logger.js';
import { describeNetworkError } from '../../base/network-errors.js';

const RETRY_MS = 1_000;

/** Waits until `host` resolves to an address. Returns false if `stop` resolves first. */
export async function waitUntilHostResolves(host: string, logger: Logger, stop: Promise<unknown>): Promise<boolean> {
  if (isIP(host) !== 0) return true;
  for (let warned = false; ; warned = true) {
    try {
      await lookup(host);
      return true;
    } catch (error) {
      const reason = describeNetworkError(error as Error);
      if (!warned) logger.warn(`cannot listen on ${host} yet: ${reason}. Retrying every second`);
    }
    if (await Promise.race([stop.then(() => true), delay(RETRY_MS, false)])) return false;
  }
}
