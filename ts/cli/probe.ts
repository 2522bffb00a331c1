// Requests the status from nodes over HTTP and merges their responses, for `eraft status` and `eraft doctor`.
import { EraftError } from '../base/errors.js';
import { describeNetworkError } from '../base/network-errors.js';
import type { Probe } from '../doctor/finding.js';
import { decodeHttpError } from '../proto/http-error.js';
import { type ClusterStatus, parseClusterStatus } from '../proto/status.js';
import { describeTlsError } from '../tls/error-messages.js';
import type { ConnectionOptions } from './http-get.js';

/**
 * Fetches one node's status. `clientError` is set if the caller's credentials or options caused the failure, rather
 * than the cluster.
 */
export async function probe(
  address: string,
  options: ConnectionOptions,
): Promise<Probe & { clientError?: EraftError }> {
  const { httpGet } = await import('./http-get.js');
  try {
    const { status, body } = await httpGet(address, '/v1/status', options);
    if (status === 200) return { address, status: parseClusterStatus(body) };
    const error = decodeHttpError(body);
    if (error === undefined) return { address, failure: `it responded with HTTP status ${status}` };
    const isClientError = ['ERAFT_UNAUTHENTICATED', 'ERAFT_FORBIDDEN', 'ERAFT_TLS'].includes(error.code);
    return { address, failure: error.message, ...(isClientError && { clientError: error }) };
  } catch (error) {
    if (EraftError.is(error) && error.code === 'ERAFT_CONFIG')
      return { address, failure: error.message, clientError: error };
    if ((error as Error).name === 'AbortError')
      return { address, failure: `no response within ${options.timeoutMs} ms` };
    const tlsFailure = describeTlsError(error);
    const failure = tlsFailure ?? describeNetworkError(error as Error);
    return { address, failure, isTlsFailure: tlsFailure !== undefined };
  }
}

/**
 * Scores how informative a status is. Knowing a leader counts most, then having a cluster id, then the number of
 * reachable nodes.
 */
function statusScore({ leader, clusterId, nodes }: ClusterStatus): number {
  const rank = (leader === null ? 0 : 2) + (clusterId === null ? 0 : 1);
  return rank * (nodes.length + 1) + nodes.filter(({ reachable }) => reachable).length;
}

/**
 * Returns the most informative status. A node that is unreachable in it is filled in from the other statuses, because
 * that node may have responded directly.
 */
export function mergeStatuses(statuses: readonly ClusterStatus[]): ClusterStatus | undefined {
  const [best] = [...statuses].sort((a, b) => statusScore(b) - statusScore(a));
  if (best === undefined) return undefined;
  const sameCluster = statuses.filter(({ clusterId }) => clusterId === best.clusterId || clusterId === null);
  const reachableNodes = sameCluster.flatMap(({ nodes }) => nodes).filter(({ reachable }) => reachable);
  const nodes = best.nodes.map((node) =>
    node.reachable ? node : (reachableNodes.find(({ id }) => id === node.id) ?? node),
  );
  return { ...best, nodes };
}
