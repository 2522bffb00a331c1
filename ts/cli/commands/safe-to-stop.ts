// `eraft node safe-to-stop`. It uses HTTP, which a node also answers without a leader.
import { EraftError } from '../../base/errors.js';
import { describeNetworkError } from '../../base/network-errors.js';
import { decodeHttpError } from '../../proto/http-error.js';
import type { StopSafety } from '../../proto/replication.js';
import { describeTlsError } from '../../tls/error-messages.js';
import { EXIT, type ExitCode } from '../exit.js';
import type { ConnectionOptions } from '../http-get.js';
import { type Io, writeResult } from '../io.js';
import { type ClientFlags, explainConnectError, resolveConnection, resolveEndpoints } from './client-options.js';
import { idArgument } from './number-options.js';

async function fetchVerdict(
  endpoint: string,
  id: number,
  options: ConnectionOptions,
): Promise<StopSafety | EraftError> {
  const { httpGet } = await import('../http-get.js');
  try {
    const { status, body } = await httpGet(endpoint, `/v1/cluster/safe-to-stop?id=${id}`, options);
    // Status 409 also carries a verdict: the node is not safe to stop.
    if (status === 200 || status === 409) return JSON.parse(body);
    return decodeHttpError(body) ?? new EraftError('ERAFT_UNAVAILABLE', `${endpoint} responded with status ${status}`);
  } catch (error) {
    if (EraftError.is(error)) return error;
    const tlsFailure = describeTlsError(error);
    if (tlsFailure !== undefined) return new EraftError('ERAFT_TLS', `${endpoint}: ${tlsFailure}`);
    return new EraftError('ERAFT_UNAVAILABLE', `${endpoint}: ${describeNetworkError(error as Error)}`);
  }
}

export async function safeToStop(argument: string, flags: ClientFlags, io: Io): Promise<ExitCode> {
  const id = idArgument('<id>', argument);
  const options = resolveConnection(flags, io);
  const answers = await Promise.all(resolveEndpoints(flags, io).map((endpoint) => fetchVerdict(endpoint, id, options)));
  // A partitioned node reports all others as unreachable, so the verdict that waits for the fewest nodes is used. A
  // safe verdict sorts before all unsafe ones, including those with an empty `waitFor`.
  const sortKey = (verdict: StopSafety): number => (verdict.safe ? -1 : verdict.waitFor.length);
  const [verdict] = answers
    .filter((answer): answer is StopSafety => !EraftError.is(answer))
    .sort((a, b) => sortKey(a) - sortKey(b));
  if (verdict === undefined) throw explainConnectError(answers[0]);
  const text = verdict.safe ? `node ${id} is safe to stop\n` : `node ${id} is NOT safe to stop: ${verdict.reason}\n`;
  await writeResult(io, flags, verdict, text);
  return verdict.safe ? EXIT.ok : EXIT.failure;
}
