// Extracts node and client identities from certificates.
//
// SAFETY: on the port for node-to-node traffic, nodes are authenticated by their certificates.
// Claim:   only the holder of the private key of a certificate for node N can act as node N, or join as node N.
// Why:     the node id is in the certificate, so there is no trust on first use. The id in each handshake message is
//          checked against it before the multi-Raft layer sees the message (ts/transport/peer-tls.ts), and a joining
//          node gets that id or is rejected (ts/kv/auth/join.ts, ts/multiraft/membership/changes.ts). Ids are never
//          reused, so the certificate of a removed node matches no member.
// Assumes: the CA issues node names only to nodes of this cluster, and TLS is not optional.
// Tested:  test/integration/tls/peers.test.ts
import type { Socket } from 'node:net';
import type { PeerCertificate, TLSSocket } from 'node:tls';

const NODE_NAME_PATTERN = /^eraft-node-([1-9]\d{0,9})$/;
/** The extended key usages serverAuth and clientAuth. A node needs both. */
const NODE_KEY_USAGE_OIDS = ['1.3.6.1.5.5.7.3.1', '1.3.6.1.5.5.7.3.2'];

/** The node id of a certificate that is missing or is not a node certificate. Real ids start at 1. */
export const NOT_A_NODE = 0;
/** An expected node id that every node certificate satisfies. `NOT_A_NODE` never satisfies it. */
export const ANY_NODE = 0;

/** Follows the words "the certificate". */
export const NOT_A_NODE_MESSAGE =
  'is not a node certificate, which needs the common name eraft-node-ID and the usages serverAuth and clientAuth. Create one with eraft cert node';

export function nodeCommonName(id: number): string {
  return `eraft-node-${id}`;
}

export function isNodeCommonName(name: string): boolean {
  return NODE_NAME_PATTERN.test(name);
}

/** Returns the certificate's common name, or '' if it has none or several. */
export function commonNameOf({ subject }: PeerCertificate): string {
  return typeof subject?.CN === 'string' ? subject.CN : '';
}

/** Returns the node id in a certificate, or `NOT_A_NODE` if it is not a node certificate. */
export function certificateNodeId(certificate: PeerCertificate): number {
  // A certificate without this extension may be used for any purpose (RFC 5280, section 4.2.1.12).
  const usages = certificate.ext_key_usage ?? NODE_KEY_USAGE_OIDS;
  if (!NODE_KEY_USAGE_OIDS.every((usage) => usages.includes(usage))) return NOT_A_NODE;
  return Number(NODE_NAME_PATTERN.exec(commonNameOf(certificate))?.[1] ?? NOT_A_NODE);
}

/**
 * Checks the node id in a certificate against `expectedId`, which may be `ANY_NODE`. Returns undefined on success, and
 * otherwise a description to follow the words "the certificate".
 */
export function checkNodeIdentity(actualId: number, expectedId: number): string | undefined {
  if (actualId === NOT_A_NODE) return NOT_A_NODE_MESSAGE;
  return expectedId === ANY_NODE || actualId === expectedId
    ? undefined
    : `is for node ${actualId}, not for node ${expectedId}`;
}

export function isEncrypted(socket: Socket): socket is TLSSocket {
  return 'encrypted' in socket;
}

/** Returns the node id in the remote side's verified certificate, or `NOT_A_NODE` if there is none. */
export function authenticatedNodeId(socket: Socket): number {
  return isEncrypted(socket) && socket.authorized ? certificateNodeId(socket.getPeerCertificate()) : NOT_A_NODE;
}

/**
 * Returns the name in the remote side's verified client certificate, if any. A node certificate does not authenticate a
 * client, because that node may have been removed.
 */
export function authenticatedClientName(socket: Socket): string | undefined {
  if (!isEncrypted(socket) || !socket.authorized) return undefined;
  const name = commonNameOf(socket.getPeerCertificate());
  return name === '' || isNodeCommonName(name) ? undefined : name;
}
