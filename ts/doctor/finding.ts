// The types that all checks of `eraft doctor` share. A check examines the cluster's status, and reports each problem as
// a finding.
import type { ClusterStatus, NodeStatus } from '../proto/status.js';
import type { Vitals } from '../proto/vitals.js';

/**
 * `critical`: requests are failing or are about to. `warning`: an operator should act. `note`: for information only.
 */
export type Severity = 'critical' | 'warning' | 'note';

export interface Finding {
  /** A stable identifier for scripts. All codes are listed in docs/reference/doctor.md. */
  readonly code: string;
  readonly severity: Severity;
  readonly summary: string;
  readonly explanation: string;
  /** The suggested fix. Commands and options are enclosed in backticks. */
  readonly remedy: string;
}

/** The result of requesting the status from one address. */
export type Probe = { readonly address: string } & (
  | { readonly status: ClusterStatus; readonly failure?: undefined; readonly isTlsFailure?: undefined }
  | { readonly status?: undefined; readonly failure: string; readonly isTlsFailure?: boolean }
);

/** The data that a check examines. */
export interface CheckInput {
  readonly status: ClusterStatus;
  readonly probes: readonly Probe[];
  readonly reachableNodes: readonly NodeStatus[];
  /** The reachable nodes that reported vitals. */
  readonly nodesWithVitals: readonly (NodeStatus & { readonly vitals: Vitals })[];
}

/**
 * A check yields its findings, causes before their effects. It returns a one-line summary of what it measured, or
 * undefined if it had no data.
 */
export type Check = (input: CheckInput) => Generator<Finding, string | undefined>;

export function idsOf(items: readonly { readonly id: number }[]): number[] {
  return items.map(({ id }) => id);
}
