// The door for those who call at the port of the replicas, and are none yet.
import { EraftError } from '../base/errors.js';
import { encodeError } from '../proto/control-frames.js';
import { FRAME, frameBody, readFrameHeader } from '../proto/frame.js';
import { decodeMembersRequest } from '../proto/members.js';
import { malformed } from '../proto/table.js';
import type { Guest } from '../transport/network.js';
import { type AccessPolicy, identify } from './access.js';
import { needsOfFrame } from './frame-needs.js';
import type { Requester } from './requester.js';

interface Service {
  readonly access: AccessPolicy;
  handle(frame: Uint8Array, from: Requester): void;
}

/** It may ask to belong to the cluster, and nothing else. @throws EraftError ERAFT_BAD_REQUEST */
export function serveGuest(service: Service, frame: Uint8Array, guest: Guest): void {
  const { kind, group, request } = readFrameHeader(frame);
  const isWelcome = kind === FRAME.members && decodeMembersRequest(frameBody(frame)).what === 'join';
  if (!isWelcome) throw malformed('a question that only clients may ask');
  const caller = identify(service.access, 'peer');
  const refusal = EraftError.is(caller) ? caller : caller.refusal(needsOfFrame, frame);
  if (refusal !== undefined) {
    guest.answer(encodeError(refusal, group, request));
    return;
  }
  service.handle(frame, {
    get alive() {
      return guest.alive;
    },
    reply: (said) => {
      if (said[0] !== FRAME.leader) guest.answer(said); // that is for whoever stays
    },
  });
}
