// Extracts node and client identities from certificates.
//
// SAFETY: the peer port authenticates nodes by their certificates.
// Claim:   only the holder of the private key of a certificate for node N can act as node N, or join as node N.
// Why:     the node id is in the certificate, so there is no trust on first use. Each hello message is checked against
//          it before the multi-Raft layer sees the message (ts/transport/peer-tls.ts), and a joining node gets that id
//          or is rejected (ts/kv/access/guests.ts, ts/host/members/changes.ts). Ids are never reused, so the
//          certificate of a removed node matches no member.
// Assumes: the CA issues node names only to nodes of this cluster, and TLS is not optional.
// Tested:  test/tls/peers.test.ts
import type { Socket } from 'node:net';
import type { PeerCertificate, TLSSocket } from 'node:tls';

const NODE_NAME = /^eraft-node-([1-9]\d{0,9})$/;
/** The extended key usages serverAuth and clientAuth. A node needs both. */
const NODE_USAGES = ['1.3.6.1.5.5.7.3.1', '1.3.6.1.5.5.7.3.2'];

export function nodeName(id: number): string {
  return `eraft-node-${id}`;
}

export function isNodeName(name: string): boolean {
  return NODE_NAME.test(name);
}

/** Returns the certificate's common name, or '' if it has none or several. */
export function nameIn({ subject }: PeerCertificate): string {
  return typeof subject?.CN === 'string' ? subject.CN : '';
}

/** Returns the node id in a certificate, or zero if it is not a node certificate. */
export function nodeIn(certificate: PeerCertificate): number {
  const usages = certificate.ext_key_usage ?? NODE_USAGES;
  if (!NODE_USAGES.every((usage) => usages.includes(usage))) return 0;
  return Number(NODE_NAME.exec(nameIn(certificate))?.[1] ?? 0);
}

/**
 * Checks the node id in a certificate. An `expectedId` of zero accepts any node. Returns '' on success, and otherwise a
 * description to follow the words "the certificate".
 */
export function whyNotNode(found: number, wanted: number): string {
  if (found === 0)
    return 'is not a node certificate, which needs the common name eraft-node-ID and the usages serverAuth and clientAuth. Create one with eraft cert node';
  return wanted === 0 || found === wanted ? '' : `is for node ${found}, not for node ${wanted}`;
}

export function isEncrypted(socket: Socket): socket is TLSSocket {
  return 'encrypted' in socket;
}

/** Returns the node id in the remote side's verified certificate, or zero if there is none. */
export function nodeAt(socket: Socket): number {
  return isEncrypted(socket) && socket.authorized ? nodeIn(socket.getPeerCertificate()) : 0;
}

/**
 * Returns the name in the remote side's verified client certificate, if any. A node certificate does not authenticate a
 * client, because that node may have been removed.
 */
export function clientAt(socket: Socket): string | undefined {
  if (!isEncrypted(socket) || !socket.authorized) return undefined;
  const name = nameIn(socket.getPeerCertificate());
  return name === '' || isNodeName(name) ? undefined : name;
}
