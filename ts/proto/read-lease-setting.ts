// The values of the cluster's read lease setting, and the text that describes it to operators.
import { describeValue } from '../base/bytes.js';
import { EraftError } from '../base/errors.js';

export const READ_LEASE_MS_MIN = 50;
/** A failed node can delay writes by one lease, which must stay well below the clients' default timeout. */
export const READ_LEASE_MS_MAX = 2_000;
export const READ_LEASE_RANGE = `from ${READ_LEASE_MS_MIN} to ${READ_LEASE_MS_MAX} (500 is recommended)`;

/** Shown wherever read leases are enabled. */
export const CLOCK_ASSUMPTION =
  "Read leases assume that each node's clock runs at least 80% as fast as any other's. A paused or migrated virtual machine whose clock stops violates this, and may serve stale reads";

/** Returns whether `ms` is a valid lease duration, or zero, which turns leases off. */
export function isReadLeaseSetting(ms: unknown): ms is number {
  if (typeof ms !== 'number' || !Number.isInteger(ms)) return false;
  return ms === 0 || (ms >= READ_LEASE_MS_MIN && ms <= READ_LEASE_MS_MAX);
}

export function formatReadLease(ms: number | null | undefined): string {
  return `read leases: ${ms ? `${ms} ms` : 'off'}`;
}

/** Returns the command that gives a running cluster this setting. */
export function readLeaseCommand(ms: number): string {
  return `eraft cluster set read-lease-ms ${ms || 'off'}`;
}

/** @throws EraftError ERAFT_CONFIG */
export function validateReadLeaseOption(ms: unknown): void {
  if (ms === undefined || isReadLeaseSetting(ms)) return;
  throw new EraftError(
    'ERAFT_CONFIG',
    `readLeaseMs is ${describeValue(ms)}, but must be 0 (off) or an integer ${READ_LEASE_RANGE}`,
  );
}
