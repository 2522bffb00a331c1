// The doctor's check that the nodes can reach each other, and that they are reachable at the addresses they advertise
// to clients. A probe is the result of requesting the status from one address: either an endpoint that the user passed
// in `--endpoints`, or an advertised address. A link is one node's view of its connection to a peer.
import { formatCount, formatDuration, formatIdList } from '../base/format.js';
import { type Check, type CheckInput, type Finding, idsOf } from './finding.js';

export const LOCAL_ADDRESS = /^(localhost|127\.[\d.]+|\[::1?\]|0\.0\.0\.0):/;
const ADVERTISE_REMEDY = 'Start each node with `--advertise HOST:PORT`, using a unique address that clients can reach.';

export const checkAddresses: Check = function* (input) {
  const { reachableNodes, probes } = input;
  // certificates.ts reports failed TLS handshakes.
  if (reachableNodes.length === 0 && probes.some(({ isTlsFailure }) => isTlsFailure)) return undefined;
  if (reachableNodes.length === 0) return 'no node responds';
  yield* checkAdvertisedAddresses(input);
  // Skip nodes that run with the wrong data directory (`identityMismatch`): groups.ts reports those.
  const checkedNodeIds = idsOf(reachableNodes.filter(({ role }) => role !== 'identityMismatch'));
  const links = reachableNodes
    .filter(({ id }) => checkedNodeIds.includes(id))
    .flatMap(({ id: from, peers = [] }) =>
      peers.filter(({ id }) => checkedNodeIds.includes(id)).map((peer) => ({ from, ...peer })),
    );
  const brokenLinks = links.filter(({ connected }) => !connected);
  for (const targetId of new Set(idsOf(brokenLinks))) {
    const brokenToTarget = brokenLinks.filter(({ id }) => id === targetId);
    const sourceIds = brokenToTarget.map(({ from }) => from);
    const { refused, unreachable, address = `of node ${targetId}` } = brokenToTarget[0] ?? {};
    yield {
      code: 'link-broken',
      severity: 'warning',
      summary: `node ${targetId} is running, but ${formatIdList('node', sourceIds)} cannot reach it`,
      explanation: `${refused ?? unreachable ?? 'there is no connection'}.`,
      remedy: refused
        ? 'The network works, but one node rejects the other. Correct the certificate, data directory or version, as the reason above indicates.'
        : `Check the address ${address} in \`--peers\` or \`--peer-listen\`, and the firewall: nodes connect in both directions.`,
    };
  }
  yield* checkSlowNetworks(input);
  const respondedCount = probes.filter(({ status }) => status !== undefined).length;
  const linkSummary =
    links.length === 0
      ? 'no links to check'
      : `${links.length - brokenLinks.length} of ${formatCount(links.length, 'link')} up`;
  return probes.length === 0
    ? linkSummary
    : `${linkSummary}; ${respondedCount} of ${formatCount(probes.length, 'endpoint')} reached`;
};

/**
 * Reports the nodes to which most of their peers have a slow link, unless that is true of all nodes. It relies on what
 * the peers measure, because the status of a slow node may not arrive in time.
 */
function* checkSlowNetworks({ status, reachableNodes }: CheckInput): Generator<Finding> {
  const measured = status.nodes.flatMap(({ id }) => {
    const links = reachableNodes.flatMap(({ id: from, peers = [] }) =>
      peers.filter((peer) => peer.id === id && peer.connected).map((peer) => ({ id: from, ms: peer.slowRoundTripMs })),
    );
    const slowLinks = links.filter(({ ms }) => ms !== undefined);
    return links.length === 0 ? [] : [{ id, slowLinks, isSlow: 2 * slowLinks.length > links.length }];
  });
  if (measured.every(({ isSlow }) => isSlow)) return;
  for (const { id, slowLinks } of measured.filter(({ isSlow }) => isSlow)) {
    const fastest = formatDuration(Math.min(...slowLinks.map(({ ms = 0 }) => ms)));
    yield {
      code: 'network-slow',
      severity: 'warning',
      summary: `the network of node ${id} is slow`,
      explanation: `a round trip from ${formatIdList('node', idsOf(slowLinks))} takes at least ${fastest}. Node ${id} gives up leadership to faster nodes, but writes are slow whenever a quorum needs it.`,
      remedy: `Check the network interface, the switch port and the load of the machine of node ${id}.`,
    };
  }
}

/**
 * Reports that no node responds. Otherwise reports probed addresses that belong to another cluster, and endpoints that
 * do not respond and that no node advertises.
 */
export function* checkEndpoints({ status, probes, reachableNodes }: CheckInput): Generator<Finding> {
  if (reachableNodes.length === 0) {
    if (probes.some(({ isTlsFailure }) => isTlsFailure)) return;
    yield {
      code: 'no-response',
      severity: 'critical',
      summary: 'no node responds',
      explanation: `${probes.map(({ address, failure }) => `${address}: ${failure}`).join('; ')}.`,
      remedy:
        'Start the nodes. If they are running, check `--endpoints` (the client port, 2460 by default), `--tls-ca` and the firewall.',
    };
    return;
  }
  for (const { address, status: probedStatus, failure } of probes.filter(({ isTlsFailure }) => !isTlsFailure)) {
    if (probedStatus !== undefined && probedStatus.clusterId !== null && probedStatus.clusterId !== status.clusterId) {
      yield {
        code: 'other-cluster',
        severity: 'critical',
        summary: `${address} belongs to another cluster`,
        explanation: `it is in cluster ${probedStatus.clusterId}, not ${status.clusterId}. Clients that connect to it see different data.`,
        remedy:
          'Correct `--endpoints`. After a recovery or a restore, either cluster may be the new one: stop the nodes of the old one, and ignore its other findings. Otherwise, if that node should be a member, back up its data, then start it with an empty data directory and `--join`.',
      };
    } else if (failure !== undefined && !status.nodes.some((node) => node.address === address)) {
      yield {
        code: 'endpoint-unreachable',
        severity: 'note',
        summary: `${address} does not respond`,
        explanation: `${failure}. No node of the cluster advertises this address.`,
        remedy: 'If no node should be at this address, remove it from `--endpoints`.',
      };
    }
  }
}

function* checkAdvertisedAddresses({ reachableNodes, probes }: CheckInput): Generator<Finding> {
  const spansMachines = reachableNodes.some(({ peers = [] }) =>
    peers.some(({ address }) => address !== undefined && !LOCAL_ADDRESS.test(address)),
  );
  for (const { id, address } of reachableNodes) {
    if (address === undefined) continue;
    const probe = probes.find((candidate) => candidate.address === address);
    if (probe?.isTlsFailure) continue;
    // The node that responded at this address. Without a response, the first node that advertises the address.
    const nodeAtAddress = probe?.status?.answeredBy ?? reachableNodes.find((node) => node.address === address)?.id;
    if (spansMachines && LOCAL_ADDRESS.test(address)) {
      yield {
        code: 'address-local',
        severity: 'note',
        summary: `node ${id} advertises the local address ${address} to clients`,
        explanation: 'only clients on the same machine can connect to it.',
        remedy: `If you have clients on other machines, change \`--listen\`. ${ADVERTISE_REMEDY}`,
      };
    } else if (probe?.failure !== undefined || nodeAtAddress !== id) {
      yield {
        code: 'address-wrong',
        severity: 'warning',
        summary: `node ${id} is running, but is not reachable at its advertised address ${address}`,
        explanation: `${probe?.failure ?? `that is the address of node ${nodeAtAddress}`}. Clients are redirected to this address when node ${id} is the leader.`,
        remedy: `Check the firewall. ${ADVERTISE_REMEDY}`,
      };
    }
  }
}
