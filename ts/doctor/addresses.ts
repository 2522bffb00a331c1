// Checks that the nodes can reach each other, and that they are reachable at the addresses they advertise to clients.
import { counted, named } from '../base/words.js';
import { type Check, type Finding, idsOf, type Patient } from './finding.js';

export const LOCAL = /^(localhost|127\.[\d.]+|\[::1?\]|0\.0\.0\.0):/;
const ADVERTISE = 'Start each node with `--advertise HOST:PORT`, using a unique address that clients can reach.';

export const addresses: Check = function* (patient) {
  const { present, probes } = patient;
  if (present.length === 0 && probes.some(({ isOfTls }) => isOfTls)) return undefined; // reported by certificates.ts
  if (present.length === 0) {
    yield {
      code: 'no-answer',
      severity: 'critical',
      what: 'no node responds',
      why: `${probes.map(({ address, failure }) => `${address}: ${failure}`).join('; ')}.`,
      remedy:
        'Start the nodes. If they are running, check `--endpoints` (the client port, 2460 by default), `--tls-ca` and the firewall.',
    };
    return 'no node responds';
  }
  yield* ofEndpoints(patient);
  yield* ofAdvertised(patient);
  // Nodes with an identity mismatch are reported by groups.ts.
  const ids = idsOf(present.filter(({ role }) => role !== 'unknown'));
  const links = present
    .filter(({ id }) => ids.includes(id))
    .flatMap(({ id: from, peers = [] }) =>
      peers.filter(({ id }) => ids.includes(id)).map((peer) => ({ from, ...peer })),
    );
  const broken = links.filter(({ connected }) => !connected);
  for (const to of new Set(idsOf(broken))) {
    const cut = broken.filter(({ id }) => id === to);
    yield {
      code: 'link-broken',
      severity: 'warning',
      what: `node ${to} is running, but ${named(
        'node',
        cut.map(({ from }) => from),
      )} cannot reach it`,
      why: `${cut[0]?.refused ?? cut[0]?.unreachable ?? 'there is no connection'}.`,
      remedy: cut[0]?.refused
        ? 'The network works, but one node rejects the other. Correct the certificate, data directory or version, as the reason above indicates.'
        : `Check the address ${cut[0]?.address} in \`--peers\` or \`--peer-listen\`, and the firewall: nodes connect in both directions.`,
    };
  }
  const answered = probes.filter(({ status }) => status !== undefined).length;
  const between =
    links.length === 0 ? 'no links to check' : `${links.length - broken.length} of ${counted(links.length, 'link')} up`;
  return probes.length === 0 ? between : `${between}; ${answered} of ${counted(probes.length, 'endpoint')} reached`;
};

function* ofEndpoints({ status, probes }: Patient): Generator<Finding> {
  for (const { address, status: found, failure } of probes.filter(({ isOfTls }) => !isOfTls)) {
    if (found !== undefined && found.clusterId !== '' && found.clusterId !== status.clusterId) {
      yield {
        code: 'other-cluster',
        severity: 'critical',
        what: `${address} belongs to another cluster`,
        why: `it is in cluster ${found.clusterId}, not ${status.clusterId}. Clients that connect to it see different data.`,
        remedy:
          'Correct `--endpoints`. If that node should be a member, back up its data, then start it with an empty data directory and `--join`.',
      };
    } else if (failure !== undefined && !status.replicas.some((node) => node.address === address)) {
      yield {
        code: 'endpoint-silent',
        severity: 'note',
        what: `${address} does not respond`,
        why: `${failure}. No node of the cluster advertises this address.`,
        remedy: 'If no node should be at this address, remove it from `--endpoints`.',
      };
    }
  }
}

function* ofAdvertised({ present, probes }: Patient): Generator<Finding> {
  const isSpread = present.some(({ peers = [] }) =>
    peers.some(({ address }) => address !== '' && !LOCAL.test(address)),
  );
  for (const { id, address } of present.filter((node) => node.address !== '')) {
    const probe = probes.find((each) => each.address === address);
    if (probe?.isOfTls) continue;
    const other = probe?.status?.answeredBy ?? present.find((node) => node.address === address)?.id;
    if (isSpread && LOCAL.test(address)) {
      yield {
        code: 'address-local',
        severity: 'note',
        what: `node ${id} advertises the local address ${address} to clients`,
        why: 'only clients on the same machine can connect to it.',
        remedy: `If you have clients on other machines, change \`--listen\`. ${ADVERTISE}`,
      };
    } else if (probe?.failure !== undefined || other !== id) {
      yield {
        code: 'address-wrong',
        severity: 'warning',
        what: `node ${id} is running, but is not reachable at its advertised address ${address}`,
        why: `${probe?.failure ?? `that is the address of node ${other}`}. Clients are redirected to this address when node ${id} is the leader.`,
        remedy: `Check the firewall. ${ADVERTISE}`,
      };
    }
  }
}
