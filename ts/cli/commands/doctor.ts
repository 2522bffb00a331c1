// `eraft doctor`: fetches the status of every node that it can discover, and prints the diagnosis from ts/doctor.
import { formatCount } from '../../base/format.js';
import type { Diagnosis } from '../../doctor/diagnose.js';
import { type Highlights, writeHighlighted } from '../colour.js';
import type { CliCommand } from '../command.js';
import { EXIT, type ExitCode } from '../exit.js';
import type { ConnectionOptions } from '../http-get.js';
import { blankOutControls, formatTable, type Io } from '../io.js';
import { mergeStatuses, probe } from '../probe.js';
import { addClientCommand, type ClientFlags, resolveConnection, resolveEndpoints } from './client-options.js';

/** The maximum number of addresses to probe in addition to the endpoints that the user gave. */
const DISCOVERED_NODES_MAX = 256;

const HIGHLIGHTS: Highlights = { green: /^ok\b/, yellow: /^WARNING/, red: /^CRITICAL/, bold: /^ {2}(why|do):/ };

/**
 * Probes the given endpoints, then the other addresses that their statuses list, and diagnoses the merged status.
 */
async function diagnoseCluster(endpoints: readonly string[], options: ConnectionOptions): Promise<Diagnosis> {
  const { diagnose, EMPTY_STATUS } = await import('../../doctor/diagnose.js');
  const probeAll = (addresses: readonly string[]) =>
    Promise.all([...new Set(addresses)].map((address) => probe(address, options)));
  const endpointProbes = await probeAll(endpoints);
  // Each node reports on the whole cluster. Merging picks the most informative report and fills its gaps.
  const bestStatus = mergeStatuses(endpointProbes.flatMap(({ status }) => status ?? []));
  const [clientError] = endpointProbes.flatMap((result) => result.clientError ?? []);
  if (bestStatus === undefined && clientError !== undefined) throw clientError;
  if (bestStatus === undefined) return diagnose(EMPTY_STATUS, endpointProbes);
  const advertised = bestStatus.nodes
    .flatMap(({ address }) => address ?? [])
    .filter((address) => !endpoints.includes(address));
  const probes = [...endpointProbes, ...(await probeAll(advertised.slice(0, DISCOVERED_NODES_MAX)))];
  const sameClusterStatuses = probes
    .flatMap(({ status }) => status ?? [])
    .filter(({ clusterId }) => [bestStatus.clusterId, null].includes(clusterId));
  return diagnose(mergeStatuses(sameClusterStatuses) ?? bestStatus, probes);
}

function formatDiagnosis({ checks, findings }: Diagnosis): string {
  const formatState = (state: string): string =>
    state === 'critical' || state === 'warning' ? state.toUpperCase() : state;
  const problems = findings.filter(({ severity }) => severity !== 'note').length;
  const lines = [
    ...formatTable(checks.map(({ name, state, observed }) => [formatState(state), name, observed])),
    ...findings.flatMap(({ severity, summary, explanation, remedy }) => [
      '',
      `${formatState(severity)}: ${summary}`,
      `  why:  ${explanation}`,
      `  do:   ${remedy}`,
    ]),
    '',
    problems === 0
      ? 'The cluster is healthy.'
      : `${formatCount(problems, 'problem')} found${problems > 1 ? '; start with the first' : ''}.`,
  ];
  // Some of the text comes from untrusted servers.
  return lines.map((line) => `${blankOutControls(line)}\n`).join('');
}

async function doctor(flags: ClientFlags, io: Io): Promise<ExitCode> {
  const options = resolveConnection(flags, io);
  const diagnosis = await diagnoseCluster(resolveEndpoints(flags, io), options);
  const text = flags.json === true ? `${JSON.stringify(diagnosis, null, 2)}\n` : formatDiagnosis(diagnosis);
  await writeHighlighted(io, flags, text, HIGHLIGHTS);
  return diagnosis.state === 'ok' ? EXIT.ok : EXIT.failure;
}

export function addDoctorCommand(program: CliCommand): void {
  const summary = 'diagnose the cluster and suggest fixes; exits with 1 if it finds a problem';
  addClientCommand(program, 'doctor', summary).run(doctor);
}
