// ts/doctor: what is wrong with a cluster, and what to do about it. `eraft doctor` and the page both say what is found here.
//
// In:   the status of a cluster. Out: findings, the most urgent first; points for charts (trend.ts).
// Not:  I/O, clocks, anything of Node: it runs in the browser, too.
// May import: ts/base/words.ts, types of ts/proto.
// Start here, then groups.ts.
import type { ClusterStatus } from '../proto/status.js';
import { addresses } from './addresses.js';
import { certificates } from './certificates.js';
import type { Check, Finding, Patient, Probe, Severity } from './finding.js';
import { groups, nodes } from './groups.js';
import { clocks, disks, files, versions } from './machines.js';

/** Of findings that are equally severe, those of the earlier check come first. */
const CHECKS = { disks, groups, nodes, certificates, addresses, clocks, files, versions } satisfies Record<
  string,
  Check
>;
const SEVERITIES: readonly Severity[] = ['critical', 'warning', 'note'];

export interface Checked {
  readonly name: string;
  /** `unknown`: no node has told what this check needs. */
  readonly state: Severity | 'ok' | 'unknown';
  readonly seen: string;
}

export interface Diagnosis {
  /** Notes leave it `ok`. */
  readonly state: 'critical' | 'warning' | 'ok';
  readonly checks: readonly Checked[];
  /** What to do first comes first. */
  readonly findings: readonly (Finding & { readonly check: string })[];
}

/** The status when no node has answered. */
export const SILENCE: ClusterStatus = { clusterId: '', leader: null, replicas: [] };

/** @param probes - of who can ask several addresses */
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
  return { checked: { name, state, seen: step.value ?? 'no node has told' }, found };
}

function bySeverity(a: Finding, b: Finding): number {
  return SEVERITIES.indexOf(a.severity) - SEVERITIES.indexOf(b.severity);
}

function capital(text: string): string {
  return text.replace(/^[a-z](?=[a-z]* )/, (letter) => letter.toUpperCase());
}
