// Checks certificate expiry, and whether TLS is fully enabled.
import { counted, duration, named } from '../base/words.js';
import { LOCAL } from './addresses.js';
import { type Check, type Finding, idsOf } from './finding.js';

const DAY = 86_400_000;
/** Less than 30 days, the time before expiry at which most automated certificate authorities renew. */
const SOON_MS = 21 * DAY;
const URGENT_MS = 3 * DAY;

export const certificates: Check = function* ({ present, measured, probes }) {
  for (const { address, failure } of probes.filter(({ isOfTls }) => isOfTls)) {
    yield {
      code: 'tls-failed',
      severity: 'critical',
      what: `${address} responds, but the TLS handshake fails`,
      why: `${failure}.`,
      remedy:
        "If your `--tls-ca` is correct, create a new certificate with `eraft cert node ID HOST --force`, and replace the node's certificate files.",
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
      why: 'anyone with access to the network can read and modify the traffic.',
      remedy: 'Unless you trust the network, create certificates with `eraft cert init`, and enable TLS one node at a time.',
    };
  }
  if (secured.length === 0) return measured.length === 0 ? undefined : 'none: TLS is off';
  for (const { id, leftMs, expiresAt, problem } of secured) {
    if (leftMs < SOON_MS) yield expiring(id, leftMs, expiresAt);
    if (problem === undefined) continue;
    yield {
      code: 'certificate-not-taken',
      severity: 'warning',
      what: `node ${id} cannot reload its certificate files`,
      why: `${problem}. The node still uses the previous certificate, but would fail to restart.`,
      remedy: 'Correct the files given by `--tls-cert`, `--tls-key` and `--tls-ca`. They are reloaded within seconds.',
    };
  }
  const plain = present.filter(({ tls }) => tls?.optional !== false);
  if (plain.length > 0) {
    const open = secured.reduce((sum, { plainConnections }) => sum + plainConnections, 0);
    yield {
      code: 'tls-partial',
      severity: 'warning',
      what: `connections without TLS are still accepted by ${named('node', idsOf(plain))}`,
      why: `encryption is only partly enabled. The nodes with TLS report ${counted(open, 'unencrypted connection')}.`,
      remedy:
        'Configure a certificate on every node and `--tls-ca` on every client. Then restart the nodes one at a time without `--tls-optional`.',
    };
  }
  const leftMs = Math.min(...secured.map((each) => each.leftMs));
  return leftMs > 0 ? `earliest expiry in ${duration(leftMs)}` : 'expired';
};

function expiring(id: number, leftMs: number, expiresAt: string): Finding {
  return {
    code: 'certificate-expiry',
    severity: leftMs < URGENT_MS ? 'critical' : 'warning',
    what: `the certificate of node ${id} ${leftMs > 0 ? `expires in ${duration(leftMs)}` : 'has expired'}`,
    why: `the certificate or its authority is valid only until ${expiresAt}. After that, clients and other nodes cannot connect.`,
    remedy: `Create a new certificate with \`eraft cert node ${id} HOST --force\`, and replace the node's certificate files. No restart is needed.`,
  };
}
