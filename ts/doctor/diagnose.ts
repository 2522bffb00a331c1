// Diagnoses a cluster from its status, and suggests remedies. `eraft doctor` and the web console both display the
// findings. trend.ts computes the points of the console's charts.
//
// This module also runs in the browser, so it uses no I/O, clock or Node.js API. It may import only ts/base/words.ts
// and types from ts/proto.
//
// Start reading here, then groups.ts.
import type { ClusterStatus } from '../proto/status.js';
import { addresses } from './addresses.js';
import { certificates } from './certificates.js';
import type { Check, Finding, Patient, Probe, Severity } from './finding.js';
import { groups, nodes } from './groups.js';
import { clocks, disks, files, versions } from './machines.js';

/** The order matters: findings of equal severity are listed in the order of their checks. */
const CHECKS = { disks, groups, nodes, certificates, addresses, clocks, files, versions } satisfies Record<
  string,
  Check
>;
const SEVERITIES: readonly Severity[] = ['critical', 'warning', 'note'];

export interface Checked {
  readonly name: string;
  /** `unknown` if no node reported the data that the check needs. */
  readonly state: Severity | 'ok' | 'unknown';
  /** A one-line summary of what the check measured. */
  readonly seen: string;
}

export interface Diagnosis {
  /** The highest severity of any finding. Notes do not count. */
  readonly state: 'critical' | 'warning' | 'ok';
  readonly checks: readonly Checked[];
  /** Ordered by urgency, most urgent first. */
  readonly findings: readonly (Finding & { readonly check: string })[];
}

/** The status to diagnose when no node responded. */
export const SILENCE: ClusterStatus = { clusterId: '', leader: null, replicas: [] };

/**
 * Runs all checks.
 *
 * @param probes - The results of querying each address directly. The web console cannot do that, and passes none.
 */
export function diagnose(status: ClusterStatus, probes: readonly Probe[] = []): Diagnosis {
  const present = status.replicas.filter(({ reachable }) => reachable);
  const measured = present.flatMap(({ vitals, ...node }) => (vitals === undefined ? [] : [{ ...node, vitals }]));
  const results = Object.entries(CHECKS).map(([name, check]) =>
    run(name, check, { status, probes, present, measured }),
  );
  const findings = results.flatMap(({ found }) => found).sort(bySeverity);
  const worst = findings[0]?.severity ?? 'note';
  return { state: worst === 'note' ? 'ok' : worst, checks: results.map(({ checked }) => checked), findings };
}

function run(name: string, check: Check, patient: Patient): { checked: Checked; found: Diagnosis['findings'] } {
  const found = [];
  const steps = check(patient);
  let step = steps.next();
  for (; !step.done; step = steps.next()) {
    const { what, why } = step.value;
    found.push({ check: name, ...step.value, what: capital(what), why: capital(why) });
  }
  const state = found.sort(bySeverity)[0]?.severity ?? (step.value === undefined ? 'unknown' : 'ok');
  return { checked: { name, state, seen: step.value ?? 'no data' }, found };
}

function bySeverity(a: Finding, b: Finding): number {
  return SEVERITIES.indexOf(a.severity) - SEVERITIES.indexOf(b.severity);
}

function capital(text: string): string {
  return text.replace(/^[a-z](?=[a-z]* )/, (letter) => letter.toUpperCase());
}
