// Will the certificates last, and is everything encrypted that was meant to be?
import { counted, duration, named } from '../base/words.js';
import { LOCAL } from './addresses.js';
import { type Check, type Finding, idsOf } from './finding.js';

const DAY = 86_400_000;
/** Authorities that renew by themselves mostly do so 30 days before. */
const SOON_MS = 21 * DAY;
const URGENT_MS = 3 * DAY;

export const certificates: Check = function* ({ present, measured, probes }) {
  for (const { address, failure } of probes.filter(({ isOfTls }) => isOfTls)) {
    yield {
      code: 'tls-failed',
      severity: 'critical',
      what: `${address} answers, but no TLS connection can be made`,
      why: `${failure}.`,
      remedy:
        "If your `--tls-ca` is right, make a certificate with `eraft cert node ID HOST --force`, and replace the node's files.",
    };
  }
  const secured = measured.flatMap(({ id, tls, vitals }) =>
    tls ? [{ id, ...tls, leftMs: Date.parse(tls.expiresAt) - vitals.timeMs }] : [],
  );
  if (secured.length === 0 && measured.some(({ address }) => address !== '' && !LOCAL.test(address))) {
    yield {
      code: 'tls-off',
      severity: 'note',
      what: 'connections are not encrypted',
      why: 'whoever is on the network can read and change what is sent.',
      remedy: 'Unless you trust the network, make certificates with `eraft cert init`, and turn TLS on node by node.',
    };
  }
  if (secured.length === 0) return measured.length === 0 ? undefined : 'none: TLS is off';
  for (const { id, leftMs, expiresAt, problem } of secured) {
    if (leftMs < SOON_MS) yield expiring(id, leftMs, expiresAt);
    if (problem === undefined) continue;
    yield {
      code: 'certificate-not-taken',
      severity: 'warning',
      what: `node ${id} cannot use the certificate on its disk`,
      why: `${problem}. It goes on with the one before, but could not start again.`,
      remedy: 'Correct the files of `--tls-cert`, `--tls-key` and `--tls-ca`. They are read again within seconds.',
    };
  }
  const plain = present.filter(({ tls }) => tls?.optional !== false);
  if (plain.length > 0) {
    const open = secured.reduce((sum, { plainConnections }) => sum + plainConnections, 0);
    yield {
      code: 'tls-partial',
      severity: 'warning',
      what: `connections without TLS are still taken by ${named('node', idsOf(plain))}`,
      why: `encryption is only half turned on. The nodes that have TLS count ${counted(open, 'such connection')}.`,
      remedy:
        'Give all nodes their certificates and all clients `--tls-ca`. Then restart the nodes one by one without `--tls-optional`.',
    };
  }
  const leftMs = Math.min(...secured.map((each) => each.leftMs));
  return leftMs > 0 ? `the first expires in ${duration(leftMs)}` : 'expired';
};

function expiring(id: number, leftMs: number, expiresAt: string): Finding {
  return {
    code: 'certificate-expiry',
    severity: leftMs < URGENT_MS ? 'critical' : 'warning',
    what: `the certificate of node ${id} ${leftMs > 0 ? `expires in ${duration(leftMs)}` : 'has expired'}`,
    why: `it ends at ${expiresAt}, or its authority does. From then on, no client and no node can connect.`,
    remedy: `Make a new one with \`eraft cert node ${id} HOST --force\`, and replace the node's files. No restart is needed.`,
  };
}
