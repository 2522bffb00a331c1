// `eraft doctor`: fetches the status of every node that it can discover, and prints the diagnosis from ts/doctor.
import type { Command } from 'commander';
import { EraftError, type ErrorCode } from '../../base/errors.js';
import { networkReason } from '../../base/network-reason.js';
import { counted } from '../../base/words.js';
import type { Diagnosis } from '../../doctor/diagnose.js';
import type { Probe } from '../../doctor/finding.js';
import { parseClusterStatus } from '../../proto/status.js';
import { tlsReason } from '../../tls/reasons.js';
import type { Action } from '../exit.js';
import { EXIT, type ExitCode } from '../exit.js';
import type { GetOptions } from '../http-get.js';
import { type Io, tableOf, write } from '../io.js';
import { type ClientFlags, endpointsOf, timeoutOf, tlsOf, tokenOf, withClientFlags } from './shared.js';
import { bestOf } from './status.js';

const ADVERTISED_MAX = 256;

interface DoctorFlags extends ClientFlags {
  readonly json?: boolean;
}

/**
 * Fetches one node's status. `clientError` is set if the caller's credentials or options caused the failure, rather
 * than the cluster.
 */
async function probe(address: string, options: GetOptions): Promise<Probe & { readonly denial?: EraftError }> {
  const { httpGet } = await import('../http-get.js');
  try {
    const { status, body } = await httpGet(address, '/v1/status', options);
    if (status === 200) return { address, status: parseClusterStatus(body) };
    const { code = 'ERAFT_FAILED', message = `it responded with HTTP status ${status}` } = problemIn(body);
    const isDenial = ['ERAFT_UNAUTHENTICATED', 'ERAFT_FORBIDDEN', 'ERAFT_TLS'].includes(code);
    return { address, failure: String(message), ...(isDenial && { denial: new EraftError(code, String(message)) }) };
  } catch (error) {
    if (EraftError.is(error) && error.code === 'ERAFT_CONFIG')
      return { address, failure: error.message, denial: error };
    if ((error as Error).name === 'AbortError') return { address, failure: `no response within ${options.timeoutMs} ms` };
    const ofTls = tlsReason(error);
    return { address, failure: ofTls ?? networkReason(error as Error), isOfTls: ofTls !== undefined };
  }
}

/** Parses an error response: either JSON, or the one-line reply that a port sends after a TLS mismatch. */
function problemIn(body: string): { readonly code?: ErrorCode; readonly message?: string } {
  if (body.startsWith('{')) return JSON.parse(body);
  const message = /^ERAFT_TLS: (.*)/.exec(body)?.[1];
  return message === undefined ? {} : { code: 'ERAFT_TLS', message };
}

async function examine(endpoints: readonly string[], options: GetOptions): Promise<Diagnosis> {
  const { diagnose, SILENCE } = await import('../../doctor/diagnose.js');
  const probeAll = (addresses: readonly string[]) =>
    Promise.all([...new Set(addresses)].map((address) => probe(address, options)));
  const given = await probeAll(endpoints);
  const first = bestOf(given.flatMap(({ status }) => status ?? []));
  const [denial] = given.flatMap((each) => each.denial ?? []);
  if (first === undefined && denial !== undefined) throw denial;
  if (first === undefined) return diagnose(SILENCE, given);
  const advertised = first.replicas
    .map(({ address }) => address)
    .filter((address) => address !== '' && !endpoints.includes(address));
  const probes = [...given, ...(await probeAll(advertised.slice(0, ADVERTISED_MAX)))];
  const own = probes
    .flatMap(({ status }) => status ?? [])
    .filter(({ clusterId }) => [first.clusterId, ''].includes(clusterId));
  return diagnose(bestOf(own) ?? first, probes);
}

function report({ checks, findings }: Diagnosis): string {
  const mark = (state: string): string => (state === 'critical' || state === 'warning' ? state.toUpperCase() : state);
  const problems = findings.filter(({ severity }) => severity !== 'note').length;
  const lines = [
    ...tableOf(checks.map(({ name, state, seen }) => [mark(state), name, seen])),
    ...findings.flatMap(({ severity, what, why, remedy }) => [
      '',
      `${mark(severity)}: ${what}`,
      `  why:  ${why}`,
      `  do:   ${remedy}`,
    ]),
    '',
    problems === 0
      ? 'The cluster is healthy.'
      : `${counted(problems, 'problem')} found${problems > 1 ? '; start with the first' : ''}.`,
  ];
  // Some of the text comes from untrusted servers. Replace control characters to prevent terminal escape injection.
  return lines.map((line) => `${line.replaceAll(/\p{Cc}/gu, ' ')}\n`).join('');
}

async function doctor(flags: DoctorFlags, io: Io): Promise<ExitCode> {
  const options = { timeoutMs: timeoutOf(flags, io), tls: tlsOf(flags, io), token: tokenOf(flags, io) };
  const diagnosis = await examine(endpointsOf(flags, io), options);
  await write(io.stdout, flags.json === true ? `${JSON.stringify(diagnosis, null, 2)}\n` : report(diagnosis));
  return diagnosis.state === 'ok' ? EXIT.ok : EXIT.failure;
}

export function addDoctor(program: Command, io: Io, run: (action: Action) => void): void {
  withClientFlags(
    program.command('doctor').description('diagnose the cluster and suggest fixes; exits with 1 if it finds a problem'),
  )
    .option('--json', 'print JSON')
    .action((flags: DoctorFlags) => run(() => doctor(flags, io)));
}
