// Do nodes reach each other, and do clients reach them where they are told to?
import { counted, named } from '../base/words.js';
import { type Check, type Finding, idsOf, type Patient } from './finding.js';

export const LOCAL = /^(localhost|127\.[\d.]+|\[::1?\]|0\.0\.0\.0):/;
const ADVERTISE = 'Start each node with `--advertise HOST:PORT`: an address of its own that clients can reach.';

export const addresses: Check = function* (patient) {
  const { present, probes } = patient;
  if (present.length === 0 && probes.some(({ isOfTls }) => isOfTls)) return undefined; // certificates.ts tells
  if (present.length === 0) {
    yield {
      code: 'no-answer',
      severity: 'critical',
      what: 'no node answers',
      why: `${probes.map(({ address, failure }) => `${address}: ${failure}`).join('; ')}.`,
      remedy:
        'Start the nodes. If they run, check `--endpoints` (the port for clients, 2460 by default), `--tls-ca` and the firewall.',
    };
    return 'none answers';
  }
  yield* ofEndpoints(patient);
  yield* ofAdvertised(patient);
  const ids = idsOf(present.filter(({ role }) => role !== 'unknown')); // groups.ts tells of a folder that nobody knows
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
      what: `node ${to} runs, but ${named(
        'node',
        cut.map(({ from }) => from),
      )} cannot reach it`,
      why: `${cut[0]?.refused ?? cut[0]?.unreachable ?? 'there is no connection'}.`,
      remedy: cut[0]?.refused
        ? 'The network works, but one node refuses the other. Correct what is named above: its certificate, folder or version.'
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
        why: `it is in ${found.clusterId}, not in ${status.clusterId}. Clients that go there see other data.`,
        remedy:
          'Correct `--endpoints`. If that node should be a member, save its data, and start it with an empty folder and `--join`.',
      };
    } else if (failure !== undefined && !status.replicas.some((node) => node.address === address)) {
      yield {
        code: 'endpoint-silent',
        severity: 'note',
        what: `${address} does not answer`,
        why: `${failure}. No node names this address as its own.`,
        remedy: 'If no node should be there, take it out of `--endpoints`.',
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
        what: `node ${id} sends clients to ${address}`,
        why: 'that works for clients on its own machine alone.',
        remedy: `If you have others, change \`--listen\`. ${ADVERTISE}`,
      };
    } else if (probe?.failure !== undefined || other !== id) {
      yield {
        code: 'address-wrong',
        severity: 'warning',
        what: `node ${id} runs, but is not reached at ${address}`,
        why: `${probe?.failure ?? `that is the address of node ${other}`}. Clients are sent there when node ${id} leads.`,
        remedy: `Check the firewall. ${ADVERTISE}`,
      };
    }
  }
}
