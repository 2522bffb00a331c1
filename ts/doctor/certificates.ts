// The doctor's check of certificate expiry, and of whether TLS is fully enabled.
import { DAY_MS, formatCount, formatDuration, formatIdList } from '../base/format.js';
import type { NodeStatus } from '../proto/status.js';
import { LOCAL_ADDRESS } from './addresses.js';
import { type Check, type CheckInput, type Finding, idsOf } from './finding.js';

/** Most automated certificate authorities renew 30 days before expiry, so this warns only after a missed renewal. */
const EXPIRY_WARNING_MS = 21 * DAY_MS;
const EXPIRY_CRITICAL_MS = 3 * DAY_MS;

/** Reports the probes whose TLS handshake has failed. */
export function* checkHandshakes({ probes }: CheckInput): Generator<Finding> {
  for (const { address, failure } of probes.filter(({ isTlsFailure }) => isTlsFailure)) {
    yield {
      code: 'tls-failed',
      severity: 'critical',
      summary: `${address} responds, but the TLS handshake fails`,
      explanation: `${failure}.`,
      remedy:
        "If your `--tls-ca` is correct, create a new certificate with `eraft cert node ID HOST --force`, and replace the node's certificate files.",
    };
  }
}

export const checkCertificates: Check = function* ({ reachableNodes, nodesWithVitals }) {
  yield* clientCertFindings(reachableNodes.filter(({ address }) => address !== undefined));
  const tlsNodes = nodesWithVitals.flatMap(({ id, tls, vitals }) =>
    tls ? [{ id, ...tls, remainingMs: Date.parse(tls.expiresAt) - vitals.timeMs }] : [],
  );
  if (
    tlsNodes.length === 0 &&
    nodesWithVitals.some(({ address }) => address !== undefined && !LOCAL_ADDRESS.test(address))
  ) {
    yield {
      code: 'tls-off',
      severity: 'note',
      summary: 'connections are not encrypted',
      explanation: 'anyone with access to the network can read and modify the traffic.',
      remedy:
        'Unless you trust the network, create certificates with `eraft cert init`, and enable TLS one node at a time.',
    };
  }
  if (tlsNodes.length === 0) return nodesWithVitals.length === 0 ? undefined : 'none: TLS is off';
  for (const { id, remainingMs, expiresAt, problem } of tlsNodes) {
    if (remainingMs < EXPIRY_WARNING_MS) yield expiryFinding(id, remainingMs, expiresAt);
    if (problem === undefined) continue;
    yield {
      code: 'certificate-reload-failed',
      severity: 'warning',
      summary: `node ${id} cannot reload its certificate files`,
      explanation: `${problem}. The node still uses the previous certificate, but may fail to restart.`,
      remedy: 'Correct the files given by `--tls-cert`, `--tls-key` and `--tls-ca`. They are reloaded within seconds.',
    };
  }
  // The nodes on which TLS is off or optional.
  const plaintextNodes = reachableNodes.filter(({ tls }) => tls?.optional !== false);
  if (plaintextNodes.length > 0) {
    const plaintextConnections = tlsNodes.reduce((sum, { plainConnections }) => sum + plainConnections, 0);
    yield {
      code: 'tls-partial',
      severity: 'warning',
      summary: `connections without TLS are still accepted by ${formatIdList('node', idsOf(plaintextNodes))}`,
      explanation: `encryption is only partly enabled. The nodes with TLS report ${formatCount(plaintextConnections, 'unencrypted connection')}.`,
      remedy:
        'Configure a certificate on every node and `--tls-ca` on every client. Then restart the nodes one at a time without `--tls-optional`.',
    };
  }
  const remainingMs = Math.min(...tlsNodes.map((node) => node.remainingMs));
  return remainingMs > 0 ? `earliest expiry in ${formatDuration(remainingMs)}` : 'expired';
};

/** @param nodes - The nodes that serve clients. */
function* clientCertFindings(nodes: readonly NodeStatus[]): Generator<Finding> {
  const settingOf = ({ tls }: NodeStatus): string => tls?.clientCerts ?? 'off';
  const rejecting = nodes.filter((node) => node.hasCertificateUsers && settingOf(node) === 'off');
  if (rejecting.length > 0) {
    yield {
      code: 'client-certs-off',
      severity: 'warning',
      summary: `client certificates are not accepted by ${formatIdList('node', idsOf(rejecting))}`,
      explanation: 'some users may authenticate with a certificate, but there they need a token.',
      remedy: 'Restart those nodes with `--tls-client-certs optional`, or take the right away from those users.',
    };
  } else if (new Set(nodes.map(settingOf)).size > 1) {
    yield {
      code: 'client-certs-differ',
      severity: 'warning',
      summary: 'the nodes treat client certificates differently',
      explanation: `the setting is ${nodes.map((node) => `${settingOf(node)} on node ${node.id}`).join(', ')}.`,
      remedy: 'Restart the nodes one at a time with the same `--tls-client-certs`.',
    };
  }
}

function expiryFinding(id: number, remainingMs: number, expiresAt: string): Finding {
  return {
    code: 'certificate-expiry',
    severity: remainingMs < EXPIRY_CRITICAL_MS ? 'critical' : 'warning',
    summary: `the certificate of node ${id} ${remainingMs > 0 ? `expires in ${formatDuration(remainingMs)}` : 'has expired'}`,
    explanation: `the certificate or its authority is valid only until ${expiresAt}. After that, clients and other nodes cannot connect.`,
    remedy: `Create a new certificate with \`eraft cert node ${id} HOST --force\`, and replace the node's certificate files. No restart is needed.`,
  };
}
