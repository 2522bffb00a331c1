// Handles join requests, which arrive on the peer port from nodes that are not members yet.
import { EraftError } from '../../base/errors.js';
import { encodeError } from '../../proto/control-frames.js';
import { FRAME, frameBody, readFrameHeader } from '../../proto/frame.js';
import { decodeMembersRequest, decodeJoinToken } from '../../proto/members.js';
import { malformed } from '../../proto/table.js';
import type { JoinRequest } from '../../transport/network.js';
import type { Requester } from '../requester.js';
import type { Access, Caller } from './access.js';
import { FrameActs } from './frame-acts.js';
import { needsOfFrame } from './frame-needs.js';

interface Service {
  readonly access: Access;
  handle(frame: Uint8Array, from: Requester): void;
}

/**
 * Serves a frame from a joining node. Only a join request is accepted.
 *
 * @throws EraftError ERAFT_BAD_REQUEST
 */
export function serveGuest(service: Service, frame: Uint8Array, guest: JoinRequest): void {
  const { kind, group, request } = readFrameHeader(frame);
  const asked = kind === FRAME.members ? decodeMembersRequest(frameBody(frame)) : undefined;
  if (asked?.type !== 'join') throw malformed('a request other than join on the peer port');
  const caller = guest.node ? asNode(service, guest.node, asked.id) : asAnybody(service, frame);
  if (EraftError.is(caller)) guest.respond(encodeError(caller, group, request));
  else pass(service, frame, guest, caller);
}

function pass(service: Service, frame: Uint8Array, guest: JoinRequest, caller: Caller): void {
  const acts = new FrameActs();
  acts.begin(caller, frame);
  service.handle(frame, {
    get alive() {
      if (!guest.isOpen) acts.abandon(); // there is no disconnect event, so a disconnect is detected here
      return guest.isOpen;
    },
    reply: (said) => {
      if (said[0] === FRAME.leader) return; // leader hints are useful only on long-lived connections
      acts.end(said);
      guest.respond(said);
    },
  });
}

/** A node certificate allows its holder to join only under the node id that the certificate names. */
function asNode({ access }: Service, node: number, asked: number | undefined): Caller | EraftError {
  if (asked === node) return access.ofNode(node);
  return new EraftError(
    'ERAFT_TLS',
    `cannot join: the certificate is for node ${node}, but the request names a different node id`,
  );
}

function asAnybody({ access }: Service, frame: Uint8Array): Caller | EraftError {
  const secret = decodeJoinToken(frameBody(frame));
  const caller = access.identify({ door: 'peer', from: {}, credentials: secret ? { user: '', secret } : undefined });
  if (EraftError.is(caller)) return caller;
  const refusal = caller.refusal(needsOfFrame, frame);
  caller.leave();
  return refusal ?? caller;
}
