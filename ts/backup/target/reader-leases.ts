// A reader's lease keeps retention from deleting the backups that it is downloading. It is an empty object whose name
// has the lowest sequence number in use and an expiry time. A reader without write access continues without one.
import { randomUUID } from 'node:crypto';
import { clearTimeout, setTimeout, unixMs } from '../../base/timers.js';
import { type BackupTarget, NAME_PREFIX, namesWithPrefix } from './target.js';

const LEASE_PREFIX = `${NAME_PREFIX}reader.`;
const LEASE_MS = 30 * 60_000;
const RENEW_INTERVAL_MS = LEASE_MS / 6;
/** A lease that ends later than this was written with a wrong clock, and must not stop retention until then. */
const REMAINING_MS_MAX = 86_400_000;

/** Runs `read` with a lease on the backups from `sequence` on. */
export async function withReaderLease<T>(target: BackupTarget, sequence: number, read: () => Promise<T>): Promise<T> {
  let name: string | undefined;
  const remove = async (old: string | undefined) => old && (await target.delete(old).catch(() => undefined));
  const renew = async (): Promise<void> => {
    const next = `${LEASE_PREFIX}${sequence}.${Math.ceil(unixMs()) + LEASE_MS}.${randomUUID()}`;
    try {
      await target.put(next, []);
      await remove(name);
      name = next;
    } catch {
      // The location may be read-only.
    }
  };
  let renewal = renew();
  const onTimer = (): void => {
    renewal = renewal.then(renew);
    timer = setTimeout(onTimer, RENEW_INTERVAL_MS);
  };
  let timer = setTimeout(onTimer, RENEW_INTERVAL_MS);
  try {
    await renewal;
    return await read();
  } finally {
    clearTimeout(timer);
    await renewal;
    await remove(name);
  }
}

/** Returns the lowest sequence number that a reader is using, or infinity. Deletes the leases that have expired. */
export async function lowestLeasedSequence(target: BackupTarget, nowMs: number, signal?: AbortSignal): Promise<number> {
  let lowest = Number.POSITIVE_INFINITY;
  for await (const page of target.list(namesWithPrefix(LEASE_PREFIX), signal)) {
    for (const { name } of page) {
      const [, sequence, expiresAtMs] = /^(\d+)\.(\d+)\./.exec(name.slice(LEASE_PREFIX.length)) ?? [];
      if (Number(expiresAtMs) > nowMs + REMAINING_MS_MAX) continue;
      if (Number(expiresAtMs) > nowMs) lowest = Math.min(lowest, Number(sequence));
      else if (sequence !== undefined) await target.delete(name, signal);
    }
  }
  return lowest;
}
