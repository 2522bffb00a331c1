// Handles join requests, which arrive on the peer port from nodes that are not members yet.
import { EraftError } from '../../base/errors.js';
import { encodeError } from '../../proto/connection-frames.js';
import { FRAME, frameBody, readFrameHeader } from '../../proto/frame.js';
import { decodeJoinToken, decodeMembersRequest } from '../../proto/members.js';
import { malformed } from '../../proto/table-reader.js';
import type { JoinConnection } from '../../transport/network.js';
import type { Router } from '../routing/router.js';
import type { AccessControl, Caller } from './access-control.js';
import { FrameAuditor } from './frame-auditor.js';
import { framePermissions } from './frame-permissions.js';

/**
 * Serves a frame from a joining node. Only a join request is accepted.
 *
 * @throws EraftError ERAFT_BAD_REQUEST
 */
export function handleJoinRequest(
  access: AccessControl,
  router: Router,
  frame: Uint8Array,
  connection: JoinConnection,
): void {
  const { kind, group, request: requestId } = readFrameHeader(frame);
  const membersRequest = kind === FRAME.members ? decodeMembersRequest(frameBody(frame)) : undefined;
  if (membersRequest?.type !== 'join') throw malformed('a request other than join on the peer port');
  // `connection.node` is the node id in the sender's certificate, if it presented one.
  const caller = connection.node
    ? authenticateByCertificate(access, connection.node, membersRequest.id)
    : authenticateByToken(access, frame);
  if (EraftError.is(caller)) connection.respond(encodeError(caller, group, requestId));
  else dispatchAudited(router, frame, connection, caller);
}

function dispatchAudited(router: Router, frame: Uint8Array, connection: JoinConnection, caller: Caller): void {
  const auditor = new FrameAuditor(/* rules */ {});
  auditor.onRequest(caller, frame);
  router.handle(frame, {
    isShared: true,
    get alive() {
      // There is no disconnect event, so a disconnect is noticed here. `abandon` logs the outcome as unknown.
      if (!connection.isOpen) auditor.abandon();
      return connection.isOpen;
    },
    reply: (response) => {
      // Skip the extra frame that tells a client the leader's address. It is useful only on a long-lived connection.
      if (response[0] === FRAME.leader) return;
      auditor.onResponse(response);
      connection.respond(response);
    },
  });
}

/** A node certificate allows its holder to join only under the node id that the certificate names. */
function authenticateByCertificate(
  access: AccessControl,
  node: number,
  requestedId: number | undefined,
): Caller | EraftError {
  if (requestedId === node) return access.callerForNode(node);
  return new EraftError(
    'ERAFT_TLS',
    `cannot join: the certificate is for node ${node}, but the request names a different node id`,
  );
}

function authenticateByToken(access: AccessControl, frame: Uint8Array): Caller | EraftError {
  const secret = decodeJoinToken(frameBody(frame));
  const caller = access.authenticate({
    protocol: 'peer',
    // No remote address is available for the audit log.
    socket: {},
    credentials: secret ? { user: '', secret } : undefined,
  });
  if (EraftError.is(caller)) return caller;
  const error = caller.authorize((request) => framePermissions(/* rules */ {}, request), frame);
  // `authenticate` counted a connection against the user's quota, and `close` releases it. The closed caller is still
  // used, but only to name the user in the audit log.
  caller.close();
  return error ?? caller;
}
