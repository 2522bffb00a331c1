// Diagnoses a cluster from its status, and suggests remedies. `eraft doctor` and the web console both display the
// findings. trend.ts computes the points of the console's charts.
//
// This module also runs in the browser, so it uses no I/O, clock or Node.js API. The same holds for everything that it
// imports.
//
// Start reading here, then groups.ts.

import { checkBackup } from '../backup/doctor.js';
import type { ClusterStatus } from '../proto/status.js';
import { checkAddresses, checkEndpoints } from './addresses.js';
import { checkCertificates, checkHandshakes } from './certificates.js';
import { checkConsistency } from './consistency.js';
import type { Check, CheckInput, Finding, Probe, Severity } from './finding.js';
import { checkGroups, checkNodes } from './groups.js';
import { checkHttpBackends } from './http-backends.js';
import { checkClocks, checkDisks, checkOpenFiles, checkVersions } from './machines.js';
import { checkProcesses } from './processes.js';

/** The order matters: findings of equal severity are listed in the order of their checks. */
const CHECKS = {
  disks: checkDisks,
  groups: checkGroups,
  nodes: checkNodes,
  consistency: checkConsistency,
  certificates: checkCertificates,
  addresses: checkAddresses,
  clocks: checkClocks,
  files: checkOpenFiles,
  processes: checkProcesses,
  servers: checkHttpBackends,
  versions: checkVersions,
} satisfies Record<string, Check>;
const SEVERITIES: readonly Severity[] = ['critical', 'warning', 'note'];

export interface CheckResult {
  readonly name: string;
  /** `unknown` if no node reported the data that the check needs. */
  readonly state: Severity | 'ok' | 'unknown';
  /** A one-line summary of what the check measured. */
  readonly observed: string;
}

export interface Diagnosis {
  /** The highest severity of any finding. Notes do not count. */
  readonly state: 'critical' | 'warning' | 'ok';
  readonly checks: readonly CheckResult[];
  /** Ordered by urgency, most urgent first. */
  readonly findings: readonly (Finding & { readonly check: string })[];
}

/** The status to diagnose when no node responded. */
export const EMPTY_STATUS: ClusterStatus = { clusterId: null, leader: null, nodes: [] };

/**
 * Runs all checks.
 *
 * @param probes - The results of querying each address directly.
 */
export function diagnose(status: ClusterStatus, probes: readonly Probe[] = []): Diagnosis {
  const certificates = precededBy(checkHandshakes, checkCertificates);
  const addresses = precededBy(checkEndpoints, checkAddresses);
  return runChecks({ ...CHECKS, certificates, addresses }, status, probes);
}

/** Like {@link diagnose} without probes, which the web console cannot make. Its bundle then omits their checks. */
export function diagnoseStatus(status: ClusterStatus): Diagnosis {
  return runChecks(CHECKS, status, []);
}

function precededBy(first: (input: CheckInput) => Generator<Finding>, check: Check): Check {
  return function* (input) {
    yield* first(input);
    return yield* check(input);
  };
}

function runChecks(clusterChecks: Record<string, Check>, status: ClusterStatus, probes: readonly Probe[]): Diagnosis {
  const reachableNodes = status.nodes.filter(({ reachable }) => reachable);
  const nodesWithVitals = reachableNodes.flatMap(({ vitals, ...node }) =>
    vitals === undefined ? [] : [{ ...node, vitals }],
  );
  const checks = status.backup === undefined ? clusterChecks : { ...clusterChecks, backup: checkBackup };
  const results = Object.entries(checks).map(([name, check]) =>
    runCheck(name, check, { status, probes, reachableNodes, nodesWithVitals }),
  );
  const findings = results.flatMap(({ checkFindings }) => checkFindings).sort(bySeverity);
  const worst = findings[0]?.severity ?? 'note';
  return { state: worst === 'note' ? 'ok' : worst, checks: results.map(({ result }) => result), findings };
}

function runCheck(
  name: string,
  check: Check,
  input: CheckInput,
): { result: CheckResult; checkFindings: Diagnosis['findings'] } {
  const checkFindings = [];
  const generator = check(input);
  let step = generator.next();
  for (; !step.done; step = generator.next()) {
    const { summary, explanation } = step.value;
    checkFindings.push({
      check: name,
      ...step.value,
      summary: capitalize(summary),
      explanation: capitalize(explanation),
    });
  }
  const observed = step.value;
  const state = checkFindings.sort(bySeverity)[0]?.severity ?? (observed === undefined ? 'unknown' : 'ok');
  return { result: { name, state, observed: observed ?? 'no data' }, checkFindings };
}

function bySeverity(a: Finding, b: Finding): number {
  return SEVERITIES.indexOf(a.severity) - SEVERITIES.indexOf(b.severity);
}

/** Capitalizes the first word, unless it is something other than a plain word, such as an address. */
function capitalize(text: string): string {
  return text.replace(/^[a-z](?=[a-z]* )/, (letter) => letter.toUpperCase());
}
