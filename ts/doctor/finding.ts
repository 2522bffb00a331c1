import type { ClusterStatus, ReplicaStatus } from '../proto/status.js';
import type { Vitals } from '../proto/vitals.js';

/** `critical`: requests fail, or are about to. `warning`: somebody should act. `note`: good to know. */
export type Severity = 'critical' | 'warning' | 'note';

export interface Finding {
  /** Stable, for scripts. docs/doctor.md lists all. */
  readonly code: string;
  readonly severity: Severity;
  readonly what: string;
  readonly why: string;
  /** Commands and options stand in backticks. */
  readonly remedy: string;
}

/** What came of asking one address for the status. */
export type Probe = { readonly address: string } & (
  | { readonly status: ClusterStatus; readonly failure?: undefined; readonly isOfTls?: undefined }
  | { readonly status?: undefined; readonly failure: string; readonly isOfTls?: boolean }
);

/** What a check looks at. */
export interface Patient {
  readonly status: ClusterStatus;
  readonly probes: readonly Probe[];
  /** The nodes that have answered. */
  readonly present: readonly ReplicaStatus[];
  readonly measured: readonly (ReplicaStatus & { readonly vitals: Vitals })[];
}

/** Yields findings, causes before their effects. Returns what it has seen, or undefined if there was nothing to look at. */
export type Check = (patient: Patient) => Generator<Finding, string | undefined>;

export function idsOf(things: readonly { readonly id: number }[]): number[] {
  return things.map(({ id }) => id);
}
